package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	deployProject = "skep " + harness.DeployAndWait + " --timeout 2m"
	serversImage  = "skep.example/servers:1"
	// packServers writes an archive with busybox, nginx, Redis and their libraries. redis-check-rdb is the server's binary.
	packServers = `cd "$0"; mkdir -p root/bin root/etc/nginx/conf.d; mkdir -m 1777 root/tmp; cd root
		cp "$(command -v busybox)" "$(command -v redis-cli)" bin; cp "$(command -v redis-check-rdb)" bin/redis-server
		for applet in sh cat wget touch rm; do ln -s busybox bin/$applet; done
		ln -s "$1" bin/nginx; echo 'not valid' >etc/nginx/conf.d/of-the-image.conf
		for file in "$1" $(ldd "$1" bin/redis-* | grep -o '/[^ ]* (' | cut -d' ' -f1); do install -D "$file" ".$file"; done
		tar -cf ../servers.tar .`
)

// siteProject has nginx, PostgreSQL and Redis in the layouts that the documentation of their images uses.
func siteProject() map[string]string {
	return map[string]string{
		"compose.yaml": `name: site
x-deploy: &deploy {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
services:
  web:
    image: ` + serversImage + `
    user: "101"
    command: nginx -e stderr -c /etc/nginx/nginx.conf
    volumes: [./nginx.conf:/etc/nginx/nginx.conf, ./conf.d:/etc/nginx/conf.d, ./tls.key:/etc/nginx/tls.key]
    deploy: *deploy
  db:
    image: skep.example/shop-postgres:15
    environment: {POSTGRES_DB: site, POSTGRES_PASSWORD_FILE: /password}
    healthcheck: {test: pg_isready, interval: 1s, start_period: 2m}
    volumes: [./data:/var/lib/postgresql/data, ./initdb:/docker-entrypoint-initdb.d, ./secrets/password:/password]
    deploy: {<<: *deploy, labels: {skep.backup: "` + yearly + `"}}
  cache:
    image: ` + serversImage + `
    user: "999"
    command: redis-server /data/redis.conf
    volumes: [./redis:/data]
    deploy: *deploy
`,
		"nginx.conf": `daemon off; pid /tmp/pid; events {} http { access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp;
			fastcgi_temp_path /tmp; uwsgi_temp_path /tmp; scgi_temp_path /tmp; include /etc/nginx/conf.d/*.conf; }`,
		"conf.d/site.conf":  "server { listen 8080; return 200 first; }",
		"conf.d/other.conf": "server { listen 8081; return 200 other; }",
		"conf.d/empty.conf": "",
		"tls.key":           "the key",
		"secrets/password":  "the password",
		"initdb/01.sql":     "CREATE TABLE notes AS SELECT 'initial'::text AS note;\n",
		"redis/redis.conf":  "dir /data\nmaxclients 111\n",
	}
}

// TestProjectFiles deploys projects with relative bind mounts from a client that shares no files with the nodes.
func TestProjectFiles(t *testing.T) {
	t.Parallel()
	s, admin, operator := newProjectSwarm(t, 3)
	t.Run("WithoutTheFlag", func(t *testing.T) { withoutTheFlag(t, admin) })
	t.Run("Limits", func(t *testing.T) { projectAtItsLimits(t, admin) })
	t.Run("RealPrograms", func(t *testing.T) { realPrograms(t, s, operator) })
}

// newProjectSwarm returns a swarm with the images of siteProject, an admin, and the operator of the stack site.
func newProjectSwarm(t *testing.T, managers int) (s *backupSwarm, admin, operator laptop) {
	t.Helper()
	nginx, err := filepath.EvalSymlinks(filepath.Join(filepath.Dir(harness.SkepBinary(t)), "nginx/sbin/nginx"))
	if err != nil {
		t.Skip("needs nginx from conda-forge")
	}
	needPrograms(t, "redis-check-rdb")
	s = newBackupSwarm(t, managers, 0)
	dir, lan := t.TempDir(), s.NewExternalHost(t).NetNS
	harness.Run(t, "sh", "-ec", packServers, dir, nginx)
	s.Docker(t, "m1", "import", filepath.Join(dir, "servers.tar"), serversImage)
	s.Docker(t, "m1", "load", "-i", filepath.Join(strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh")), "images.tar"))
	user := func(name, flags string) laptop {
		file := filepath.Join(dir, name+".dockercontext")
		s.must(t, "user add "+name+" "+flags+" -o "+file, "")
		return laptop{netns: lan, user: file}
	}
	return s, user("ada", "--role admin"), user("olga", "--role operator --stack site")
}

func smallProject(name, mounts string) map[string]string {
	return map[string]string{"app.conf": "a setting", "compose.yaml": fmt.Sprintf(`name: %s
services: {app: {image: %q, command: serve, volumes: [%s], deploy: {update_config: {monitor: 10ms}}}}`, name, testimage.V1, mounts)}
}

func withoutTheFlag(t *testing.T, admin laptop) {
	t.Helper()
	const mounts, missing = "./app.conf:/app.conf, ./data:/data", "no node has ./app.conf, ./data: `skep deploy --copy-files`"
	const onTerminal = " | script -qec '" + deployProject + "' /dev/null"
	l := admin.checkout(t, smallProject("asked", mounts))
	l.must(t, "skep deploy --resolve-image never --plan", missing)
	l.refused(t, deployProject, missing)
	l.refused(t, "echo n"+onTerminal, "volume asked_data, new and empty", "elsewhere on a server is not found")
	l.must(t, "echo y"+onTerminal, "created network asked_default")
	l.must(t, "skep exec asked_app -- sh -c 'cat /app.conf >/data/kept'")
	l.must(t, "echo n"+onTerminal, "unchanged service asked_app")
	l.refused(t, deployProject+" --copy-files=false", "cannot undo")
	l.must(t, "skep rm asked; "+deployProject+"; skep exec asked_app cat /data/kept; skep rm asked", "which keeps its data", "a setting")

	l = admin.checkout(t, smallProject("warned", mounts))
	l.must(t, "skep deploy -d --resolve-image never --copy-files=false", missing)
	l.must(t, deployProject+" --copy-files --accept; skep exec warned_app cat /app.conf", "a setting")
	l.must(t, "chmod 600 app.conf; "+deployProject+"; skep rm warned", "created secret")

	l = admin.checkout(t, smallProject("absolute", filepath.Join(t.TempDir(), "new")+":/data"))
	l.refused(t, deployProject, "`skep deploy --copy-files` creates")
	l.must(t, deployProject+" --copy-files; skep rm absolute", "a new, empty directory")
	l.must(t, deployProject+"; skep --json ls; skep rm absolute", "skep.host-dirs")
}

func projectAtItsLimits(t *testing.T, admin laptop) {
	t.Helper()
	l := admin.checkout(t, smallProject("large", "./many:/many:ro, ./seed:/seed, ./seed/new:/new"))
	l.write(t, "seed/file", strings.Repeat("x", 2<<20))
	for i := range 100 {
		l.write(t, fmt.Sprintf("many/%d/file", i), strings.Repeat("x", 10000))
	}
	start := time.Now()
	l.must(t, deployProject+" --copy-files")
	t.Log("100 files and a seed of 2 MiB were deployed in", time.Since(start))
	l.must(t, "skep exec large_app -- sh -c 'cat /many/*/file /seed/file | wc -c; touch /new/x; ls /seed/new/x'; skep rm large", "3097152")
}

func realPrograms(t *testing.T, s *backupSwarm, operator laptop) {
	t.Helper()
	const (
		get   = "skep exec site_cache -- wget -qO- http://web:"
		redis = "skep exec site_cache redis-cli "
		psql  = "skep exec site_db -- psql -d site -qAtc "
		notes = psql + `"SELECT string_agg(note, ',') FROM notes"`
	)
	l := operator.checkout(t, siteProject())
	eventually := func(line, want string) {
		t.Helper()
		harness.Eventually(t, 2*time.Minute, line, func() error {
			out, _ := l.shell(t, line)
			return harness.Contains(out, want)
		})
	}
	if out := l.expect(t, false, deployProject, "--copy-files"); strings.Contains(out, "skep allow") {
		t.Errorf("a grant is advised for a path of the client:\n%s", out)
	}
	t.Log(l.must(t, deployProject+" --copy-files", "secret site_tls.key", "3 configs, read-only", "filled once with 1 file"))
	l.must(t, get+"8080", "first")
	l.refused(t, "skep exec site_web touch /etc/nginx/conf.d/new", "Read-only")
	l.must(t, redis+"config get maxclients; "+redis+"config set maxclients 222; "+redis+"config rewrite", "111\nOK")
	l.must(t, psql+`"INSERT INTO notes VALUES ('written')"`)

	t.Log("a release changes one file and deletes another, and is rolled back")
	l.write(t, "conf.d/site.conf", "server { listen 8080; return 200 second; }")
	l.write(t, "redis/redis.conf", "dir /data\nmaxclients 333\n")
	if err := os.Remove(filepath.Join(l.files, "conf.d/other.conf")); err != nil {
		t.Fatal(err)
	}
	l.refused(t, deployProject, "the local files in ./redis differ", "--accept")
	t.Log(l.must(t, deployProject+" --accept", "unchanged service site_cache", "unchanged service site_db"))
	l.must(t, get+"8080", "second")
	l.refused(t, get+"8081", "refused")
	l.must(t, "skep rollback site")
	eventually(get+"8080; "+get+"8081", "firstother")

	t.Log("a fresh checkout changes nothing, also under a new leader")
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, s.ByRole("manager"))
	s.WantReady(t, "m1", leader)
	l = operator.checkout(t, siteProject())
	if out := l.must(t, deployProject); strings.Count(out, "unchanged service") != 3 || strings.Contains(out, "warning") {
		t.Error(out)
	}

	t.Log("the data moves, and is restored")
	for service, volume := range map[string]string{"site_db": "site_data", "site_cache": "site_redis"} {
		next := map[string]string{"m1": "m2", "m2": "m3", "m3": "m1"}[s.WantRunning(t, "m1", service, 1, time.Minute)[0].Node]
		s.must(t, "volume move "+volume+" --to "+next, "")
	}
	eventually(redis+"config get maxclients", "222")
	eventually(notes, "initial,written")
	s.must(t, "volume backup site_db", "")
	l.must(t, psql+"'DELETE FROM notes'")
	s.must(t, "volume restore site_db", "")
	eventually(notes, "initial,written")

	t.Log("a read-only mount deploys one file of a volume's directory")
	l.write(t, "redis/redis.conf", "dir /data\nmaxclients 333\n")
	l.write(t, "compose.override.yaml", "services: {cache: {volumes: [./redis/redis.conf:/data/redis.conf:ro]}}")
	l.refused(t, deployProject, "hides what tasks have written (./redis/redis.conf)", "--accept")
	l.must(t, deployProject+" --accept; "+redis+"config get maxclients", "333")
	eventually("skep status", "Nothing is wrong")
}
