package services

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestComposeFiles deploys files written for Docker Compose.
func TestComposeFiles(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Swarm)
	}{
		{"Keys", testComposeKeys},
		{"NetworkModes", testNetworkModes},
		{"Dependencies", testFailingDependency},
		{"Build", testDeployBuilds},
		{"Versions", testFilesAreFollowed},
		{"BadSecret", testBadSecret},
		{"OwnStackFirst", testOwnStackFirst},
		{"Etcd", testEtcd},
		{"Traefik", testTraefikUpdate},
	} {
		t.Run(step.name, func(t *testing.T) { step.run(t, s) })
	}
}

func testComposeKeys(t *testing.T, s *harness.Swarm) {
	id := s.Docker(t, "m1", "create", testimage.V1)
	s.Docker(t, "m1", "commit", "-c", `ENTRYPOINT ["/bin/testapp", "exit"]`, "-c", `CMD ["/bin/testapp", "pause"]`, id, "skep.test/entry:1")
	p := s.NewProject(t, "keys", `
x-quick: &quick {deploy: {update_config: {monitor: 500ms}}}
services:
  own: {<<: *quick, image: "skep.test/entry:1", entrypoint: [], command: [/bin/testapp, pause], tmpfs: ["/run:exec,uid=7", "/tmp:noexec"]}
  bound: {<<: *quick, image: IMAGE, command: [serve], ports: ["127.0.0.1:8081:80", "8082:80"]}
  image: {<<: *quick, image: "skep.test/entry:1", entrypoint: "", environment: {TOPIC: "a/{{ .ID }}"}}
networks: {default: {driver: bridge}}
`)
	p.Must(t, "", harness.DeployAndWait, "in place of a bridge")
	for url, answers := range map[string]bool{
		"127.0.0.1:8081": true, s.Node(t, "m1").Addr + ":8082": true, s.Node(t, "m1").Addr + ":8081": false,
	} {
		if _, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "curl", "-sSf", "-m", "5",
			url); (err == nil) != answers {
			t.Errorf("%s: %v", url, err)
		}
	}
	p.Must(t, "", "exec keys_image -- /bin/busybox env", "TOPIC=a/{{ .ID }}\n")
	const script = `for d in /run /tmp; do cp /bin/busybox $d/true; $d/true 2>/dev/null && echo runs in $d; done; busybox stat -c %u /run`
	if out := s.ExecInTask(t, "m1", "keys_own", "sh", "-c", script); out != "runs in /run\n7" {
		t.Errorf("tmpfs: %q", out)
	}
}

func testNetworkModes(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "modes", `
x-quick: &quick {image: IMAGE, command: [pause], deploy: {update_config: {monitor: 500ms}}}
services:
  host: {<<: *quick, network_mode: host}
  bridge: {<<: *quick, network_mode: bridge}
  none: {<<: *quick, network_mode: none, ports: ["8083:80"]}
`)
	p.Must(t, "", harness.DeployAndWait, "services.none.ports: no effect")
	for service, isConnected := range map[string]bool{"modes_host": true, "modes_bridge": true, "modes_none": false} {
		if routes := s.ExecInTask(t, "m1", service, "cat", "/proc/net/route"); strings.Contains(routes, "\n") != isConnected {
			t.Errorf("%s has the routes:\n%s", service, routes)
		}
	}
	p.Must(t, "", harness.DeployAndWait, "unchanged service modes_none")
	s.WantRefused(t, "m1", "network none cannot publish ports", "service", "update", "-d", "--publish-add", "8083:80", "modes_none")
	s.WantRefused(t, "m1", "network none cannot be attached", "service", "update", "-d", "--network-add", "modes_default", "modes_none")
}

func testFailingDependency(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "deps", `
services:
  sick: {image: IMAGE, command: [exit, "3"], restart: "no", healthcheck: {test: [CMD, /bin/testapp, exit, "1"], interval: 1s}}
  optional: {image: IMAGE, depends_on: {sick: {condition: service_healthy, required: false}}}
  plain: {image: IMAGE, depends_on: [sick]}
  strict: {image: IMAGE, depends_on: {sick: {condition: service_healthy}}}
`)
	out, err := p.Skep(t, "", "deploy", "--resolve-image", "never")
	if err == nil || strings.Count(out, "although sick") != 2 || !strings.Contains(out, "service strict depends on it") {
		t.Errorf("%v\n%s", err, out)
	}
	if got := s.Docker(t, "m1", "stack", "services", "--format", "{{.Name}}", "deps"); got != "deps_optional\ndeps_plain\ndeps_sick" {
		t.Errorf("the services are %q", got)
	}
}

func testDeployBuilds(t *testing.T, s *harness.Swarm) {
	if _, err := os.Stat("../../bin/skep-buildkit"); err != nil {
		t.Skip("bin/skep-buildkit is not built: run make buildkit")
	}
	p := s.NewProject(t, "built", `
services:
  app:
    build: {context: ., args: {WORD: hello}}
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 500ms}}
`)
	p.Write(t, "Dockerfile", "FROM "+testimage.V1+"\nARG WORD\nCOPY . /app\nRUN [\"sh\", \"-c\", \"echo $WORD >/word; ls -A /app >/list\"]\n")
	p.Write(t, ".dockerignore", "\ufeff*.yaml\r\nDockerfile\r\n")
	p.Write(t, "version", "1")
	p.Must(t, "", "deploy --plan", "builds the image built-app:latest first")
	if out, err := p.Skep(t, "", "deploy", "--no-build"); err == nil || !strings.Contains(out, "no image built-app:latest") {
		t.Errorf("--no-build without an image: %v\n%s", err, out)
	}
	p.Must(t, "", "deploy --wait", "created service built_app")
	p.WantFiles(t, "app", "hello\n1", "/word", "/app/version")
	if list := s.ExecInTask(t, "m1", "built_app", "cat", "/list"); list != "version" {
		t.Errorf(".dockerignore was not obeyed: %s", list)
	}
	p.Must(t, "", "deploy --wait", "unchanged service built_app")
	s.Docker(t, "m1", "service", "create", "--detach", "--no-resolve-image", "--replicas", "0", "--name", "base", testimage.V1)
	if image := s.Docker(t, "m1", "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}",
		"base"); !strings.Contains(image, "@") {
		t.Errorf("the base image of a build is taken for a pulled one, so it is not copied: %s", image)
	}
	s.Docker(t, "m1", "service", "rm", "base")
	p.Write(t, "version", "2")
	p.Must(t, "", "deploy --wait", "updated service built_app\nservice built_app restarts: the build made a new image")
	p.WantFiles(t, "app", "2", "/app/version")
	p.Write(t, "Dockerfile", "FROM "+testimage.V1+"\nRUN [\"/bin/testapp\", \"exit\", \"9\"]\n")
	if out, err := p.Skep(t, "", "deploy"); err == nil || !strings.Contains(out, "nothing was deployed") {
		t.Errorf("a build that fails: %v\n%s", err, out)
	}
}

func testFilesAreFollowed(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "files", `
services:
  web:
    image: IMAGE
    configs: [{source: site, target: /site}]
    secrets: [pw]
    deploy: {update_config: {monitor: 500ms}, rollback_config: {monitor: 500ms}}
  db:
    image: IMAGE
    secrets: [pw]
    deploy: {update_config: {monitor: 500ms}}
configs: {site: {file: ./site}}
secrets: {pw: {file: ./pw}}
`)
	const pw = "/run/secrets/pw"
	p.Write(t, "site", "one ")
	p.Write(t, "pw", "first")
	p.Must(t, "", harness.DeployAndWait)
	db := p.TaskID(t, "db")

	p.Write(t, "site", "two ")
	p.Must(t, "", "deploy --resolve-image never --plan", "config files_site: version 1 → version 2", "files_web: 1 task restarts")
	p.Must(t, "", harness.DeployAndWait, "updated config files_site to version 2", "unchanged service files_db")
	p.WantFiles(t, "web", "two first", "/site", pw)
	p.Must(t, "", "rollback files_web")
	p.WantFiles(t, "web", "one first", "/site", pw)

	p.Must(t, "", "secret rotate files_pw --plan --skip files_db", "files_web: 1 task restarts", "files_db: no task restarts")
	p.Must(t, "rotated", "secret rotate files_pw --skip files_db", "files_db is not restarted")
	p.Must(t, "", harness.DeployAndWait, "its rotated value stays", "unchanged service files_db")
	p.WantFiles(t, "web", "two rotated", "/site", pw)
	p.Write(t, "site", "three ")
	s.Docker(t, "m1", "stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(p.Dir, "compose.yaml"), "files")
	p.WantFiles(t, "web", "three rotated", "/site", pw)
	if p.WantFiles(t, "db", "first", pw); p.TaskID(t, "db") != db {
		t.Error("the service that the rotation skipped was restarted")
	}

	p.Write(t, "pw", "second")
	p.Must(t, "", harness.DeployAndWait, "updated secret files_pw to version 3")
	p.WantFiles(t, "db", "second", pw)
	s.WantProblem(t, "m1", time.Minute)
	s.Docker(t, "m1", "service", "create", "--detach", "--name", "outside", "--secret", "files_pw", testimage.V1)
	if out, err := p.Skep(t, "", "rm", "files"); err == nil || !strings.Contains(out, "removed network") || !strings.Contains(out, "again") {
		t.Errorf("while another service uses the secret: %v\n%s", err, out)
	}
	s.Docker(t, "m1", "service", "rm", "outside")
	p.Must(t, "", "rm files")
	if left := s.Docker(t, "m1", "config", "ls", "-q") + s.Docker(t, "m1", "secret", "ls", "-q"); left != "" {
		t.Errorf("versions are left: %s", left)
	}
}

// testBadSecret checks that a stack rollback does not give a service a secret value that made it fail.
func testBadSecret(t *testing.T, s *harness.Swarm) {
	p := s.NewProject(t, "bad", `
services:
  app:
    image: IMAGE
    entrypoint: [sh, -c, "[ $$(cat /run/secrets/pw) = good ] && exec /bin/testapp"]
    env_file: [app.env]
    secrets: [pw]
    deploy: {update_config: {monitor: 2s, failure_action: rollback}, rollback_config: {monitor: 500ms}}
secrets: {pw: {file: ./pw}}
`)
	p.Write(t, "pw", "good")
	for _, release := range []string{"1", "2"} {
		p.Write(t, "app.env", "RELEASE="+release)
		p.Must(t, "", harness.DeployAndWait)
	}
	p.Write(t, "pw", "wrong")
	if out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, "restore the file") {
		t.Fatalf("%v\n%s", err, out)
	}
	s.WantProblem(t, "m1", time.Minute, "skep secret rollback bad_pw")
	p.Must(t, "", "rollback bad_app")
	p.WantFiles(t, "app", "good", "/run/secrets/pw")
	p.Write(t, "pw", "good")
	p.Must(t, "", harness.DeployAndWait, "updated secret bad_pw to version 1")
}

func testOwnStackFirst(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "aproxy") // looked through first
	deploy := func(name, networks string) *harness.Project {
		p := s.NewProject(t, name, `
x-quick: &quick {image: IMAGE, deploy: {update_config: {monitor: 500ms}}}
services:
  app: {<<: *quick, networks: [default, aproxy]}
  db: {<<: *quick, command: [serve], environment: {GREETING: `+name+`}, networks: `+networks+`}
networks: {aproxy: {external: true}}
`)
		p.Must(t, "", harness.DeployAndWait)
		return p
	}
	blog, shop := deploy("blog", "[default, aproxy]"), deploy("shop", "[default]")
	shop.Must(t, "", "exec shop_app /bin/testapp get http://db/", " shop ")
	shop.Must(t, "", "exec shop_app /bin/testapp get http://blog_db/", " blog ")
	blog.Must(t, "", "exec blog_app /bin/testapp get http://db/", " blog ")
	shop.Must(t, "", "scale shop_db=0")
	if out, err := shop.Skep(t, "", "exec", "shop_app", "/bin/testapp", "get", "http://db/"); err == nil {
		t.Errorf("without its own database, the shop reaches %s", out)
	}
}
