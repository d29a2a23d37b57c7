package git

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/testimage"
)

const application = `
services:
  web:
    build: .
    entrypoint: [sleep, "9999"]
    environment: [GREETING]
    secrets: [password]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}}
secrets:
  password: {%s}
volumes: {data: {}}
`

// TestColleague lets an operator release a built application, without its variables and secret files.
func TestColleague(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	f.Write(t, "compose.yaml", fmt.Sprintf(application, "file: password.txt"), "Dockerfile", "FROM IMAGE\n", ".env", "GREETING=local\n")
	const deploy, read = "skep deploy --name shop --wait", `; skep exec shop_web sh -c 'echo $GREETING $(cat /run/secrets/password)'`
	f.WantFailure(t, deploy, "password.txt", "skep secret create shop_password FILE")
	f.Want(t, "echo s3cret >value; skep secret create shop_password value; rm value; "+deploy+read, "local s3cret")

	ola := f.asUser(t, "ola", "--role operator --stack shop")
	f.Want(t, ola+"! "+deploy, "needs the role admin", "skep allow builds --stack shop")
	f.Sh(t, "skep allow builds --stack shop")
	f.Write(t, "Dockerfile", "FROM IMAGE\nRUN [\"sh\", \"-c\", \"echo 2 >/release\"]\n")
	f.Want(t, ola+`printf '\xef\xbb\xbfGREETING="from swarm"\r\n' | skep env set shop --env-file -; skep deploy --name shop --plan; `+deploy+read,
		"keeps the value that the swarm has", "other values for GREETING", "from swarm s3cret")
	f.Want(t, ola+"GREETING=mine "+deploy+read+"; skep env ls --values", "mine s3cret", `"from swarm"`)
	f.Want(t, ola+`skep env set shop TAG=1; echo 'services: {a: {image: "a:${TAG:?}"}}' >tag.yaml
		skep policy test --swarm --name shop tag.yaml; rm tag.yaml`, "no rule is broken")
	const records = "skep env ls; skep --json env ls; skep --json audit ls --tail 1000"
	if out := f.Want(t, records, "POST /skep/v1/variables"); strings.Contains(out, "from swarm") {
		t.Error("a value is shown")
	}

	f.Sh(t, "docker tag "+testimage.V1+" shop-eu-web; docker service create -d --name shop-eu_web --replicas 0 "+
		"--label com.docker.stack.namespace=shop-eu --no-resolve-image shop-eu-web")
	download := f.Listen(t, func(http.ResponseWriter, *http.Request) { t.Error("the node has downloaded a URL for a build") })
	download.Start()
	for _, c := range [][3]string{
		{"tags: [bank-web]", "", "not named after a stack in the scope"},
		{"tags: [postgres]", "", "not named after a stack in the scope"},
		{"tags: [shop-eu-web]", "", "not named after a stack in the scope"},
		{"tags: [registry.example/shop-web]", "", "without a registry"},
		{"network: host", "", "networkmode=host"},
		{"network: shop_default", "", "networkmode=shop_default"},
		{"", "RUN --network=host true", "network.host is not allowed"},
		{"", "ADD " + download.URL + "/file /", "download it in a RUN instruction"},
	} {
		f.Write(t, "compose.yaml", "services: {web: {build: {context: ., "+c[0]+"}}}", "Dockerfile", "FROM IMAGE\n"+c[1])
		f.Want(t, ola+"! "+deploy, c[2])
	}
	f.Sh(t, "skep disallow builds --stack shop")
	f.Want(t, ola+"! "+deploy, "skep allow builds --stack shop")
}

// TestPreviews runs the commands of the manual for a pull request.
func TestPreviews(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	f.Write(t, "Dockerfile", "FROM IMAGE\n", ".dockerignore", "*.dockercontext\n", "compose.yaml", `
services:
  web:
    build: .
    command: [serve]
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1s}, labels: {skep.https: "${APP_HOST}=80"}}
volumes: {data: {}}
`)
	f.Write(t, "preview.yaml", "services: {web: {environment: [DB_PASSWORD]}}")
	f.Replacer = strings.NewReplacer("example.com", "localhost", "--wait", "--wait --timeout 1m") // which needs no public authority
	f.EnableHTTPS(t, "m1")
	const page = "docs/use/git.md"
	f.Sh(t, fmt.Sprintf(`APP_HOST=shop.localhost skep deploy --name shop; skep exec shop_web sh -c 'echo of shop >/data/file'
		skep volume target add nas %s --all -o %s/recovery.key; skep backup now`, t.TempDir(), t.TempDir()))
	f.Sh(t, f.Commands(t, page, "Preparing previews"))
	job := f.asOwnerOf(t, f.Dir+"/preview.dockercontext") + "PR=12; PREVIEW_PASSWORD=x; "
	f.Want(t, job+f.Commands(t, page, "Deploying a preview"), "route https://pr12.preview.localhost")
	f.Want(t, job+"skep exec preview_pr12_web cat /data/file", "of shop")
	f.Sh(t, job+f.Commands(t, page, "Removing a preview"))
	if out := f.Sh(t, "skep ls; docker volume ls"); strings.Contains(out, "preview_pr12") {
		t.Error("the preview remains")
	}
}
