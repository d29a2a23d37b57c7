package git

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// sleeper has the keys of a service that starts and stops at once.
const sleeper = `entrypoint: [sleep, "9999"], stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}`

// followGrantAdvice runs the commands `skep allow` that a text names.
func (f *forge) followGrantAdvice(t *testing.T, text string) {
	t.Helper()
	for _, match := range regexp.MustCompile("`(skep allow [^`]*)`").FindAllStringSubmatch(text, -1) {
		f.Sh(t, match[1])
	}
}

// TestGrants deploys a file that needs each kind of grant, after running the commands of one refusal.
func TestGrants(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f, host := emptyForge(t, 1), t.TempDir()
	url, credentials := f.ServeHTTPS(t)
	f.Push(t, "Start", "compose.yaml",
		`services: {web: {image: IMAGE, volumes: ["/etc/localtime:/zone:ro"], cap_drop: [ALL], cap_add: [CHOWN], `+sleeper+`}}`)
	f.Want(t, "skep git add shop "+url+credentials, "deployed")

	f.Sh(t, "cd "+host+"; mkdir 'my media'; echo film >'my media/list'; docker network create --driver overlay proxy; skep defaults set cap-drop=ALL")
	file := `
services:
  web: {image: IMAGE, networks: [default, proxy], cap_add: [CHOWN], ` + sleeper + `,
    volumes: ["` + host + `/my media:/media:ro", "./site.conf:/site.conf:ro"]}
  db: {image: IMAGE, volumes: ["uploads:/uploads", "` + host + `/new:/new"], ` + sleeper + `}
networks: {default: {name: backend}, proxy: {external: true}}
volumes: {uploads: {name: uploads}}
`
	f.Push(t, "Use the host", "compose.yaml", file, "site.conf", "one")
	f.followGrantAdvice(t, f.WantFailure(t, "skep git sync shop", "nothing was changed"))
	f.Want(t, "skep git sync shop", "deployed")
	f.Want(t, "skep allow ls | tr -s ' '", "shop network backend shop_db,shop_web", "shop volume uploads shop_db", "shop default-capabilities shop_web")
	f.Sh(t, "skep policy export --all | skep policy plan --exit-code -")
	f.WantFailure(t, `skep allow mount "$(docker info --format '{{.DockerRootDir}}'):ro" --stack shop`, "cannot be granted")
	f.WantFailure(t, "skep allow volume uploads", "--stack")

	operator := f.asUser(t, "olga", "--role operator --stack shop")
	f.Want(t, operator+"skep exec shop_web cat /media/list; skep exec shop_db touch /new/a /uploads/a; skep exec shop_web busybox nslookup -type=a db.", "film")
	f.WantFailure(t, operator+"skep cp site.conf shop_web:/media/list", "read-only")
	f.WantFailure(t, operator+"skep allow mount /srv --stack shop", "admin")

	f.Sh(t, "skep disallow mount '"+host+"/my media' --stack shop; skep git sync shop --force")
	f.WantFailure(t, operator+"skep exec shop_web true", "needs the role admin")
	f.Push(t, "Change a file", "site.conf", "two")
	f.Want(t, operator+"chmod 644 site.conf; skep --json deploy --name shop --plan || true", `"kind": "mount"`)
	f.followGrantAdvice(t, f.WantFailure(t, "skep git sync shop", "skep allow mount"))
	f.Want(t, "skep git sync shop; skep exec shop_web cat /site.conf", "two")

	f.Push(t, "Mount a missing file", "compose.yaml", strings.ReplaceAll(file, "my media", "list.txt"))
	f.Sh(t, "skep allow mount "+host+"/list.txt:ro --stack shop")
	f.WantFailure(t, "skep git sync shop", "no node has "+host+"/list.txt", "nothing was changed")

	f.Push(t, "Another proxy", "compose.yaml", strings.ReplaceAll(file, "proxy", "edge"))
	f.WantFailure(t, "skep git sync shop", "network edge does not exist, or is not granted", "skep.shared=true")
	f.Sh(t, "docker network create --driver overlay --label skep.shared=true edge; skep git sync shop")

	f.Want(t, "skep git rm shop; "+operator+"skep rm shop", "kept network backend")
	f.Sh(t, f.Commands(t, "docs/operate/grants.md", "Adding, listing and revoking"))
}

// TestAdminServices shows that commits leave alone what an admin has deployed, wherever its image is from.
func TestAdminServices(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	registry := harness.NodeRegistry(t, f.Swarm, "m1")
	const privileges = `cap_add: [NET_ADMIN], volumes: ["/etc/apt:/apt:ro"], ` + sleeper
	file := `
services:
  loaded: {image: IMAGE, ` + privileges + `}
  pulled: {image: "` + registry + `/hive/app:1", ` + privileges + `}
  built: {build: {dockerfile_inline: "FROM IMAGE\nRUN touch /built"}, ` + privileges + `}
`
	f.Push(t, "Start", "compose.yaml", file)
	f.Sh(t, "echo honey | skep registry login "+registry+" -u bee --password-stdin; skep allow builds --stack shop; skep deploy --name shop --wait")
	const tasks = "docker service ps -q shop_loaded shop_pulled shop_built | sort"
	before, dir := f.Sh(t, tasks), t.TempDir()+"/new"
	f.Push(t, "Add a service", "site.conf", "one", "compose.yaml",
		file+`  web: {image: IMAGE, volumes: ["./site.conf:/site.conf:ro", "`+dir+`:/new"], `+sleeper+"}")
	f.Want(t, "skep allow mount "+dir+" --stack shop; skep git add shop "+url+credentials, "deployed")
	f.Push(t, "Change them", "compose.yaml", strings.ReplaceAll(file, "9999", "8888"))
	if out := f.WantFailure(t, "skep git sync shop", "needs the role admin"); strings.Contains(out, "skep allow") {
		t.Error("the refusal offers a grant that cannot help")
	}
	if f.Sh(t, tasks) != before {
		t.Error("the admin's tasks were replaced")
	}
}
