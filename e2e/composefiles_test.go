package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// project is a directory with a compose file, which is deployed through the manager m1.
type project struct {
	*swarm

	name, dir string
}

func (s *swarm) project(t *testing.T, name, compose string) *project {
	t.Helper()
	p := &project{swarm: s, name: name, dir: t.TempDir()}
	p.write(t, "compose.yaml", strings.ReplaceAll(compose, "IMAGE", testimage.V1))
	t.Cleanup(func() { // the test's context has ended
		_ = exec.Command(skepBinary(t), "-H", "unix://"+s.node(t, "m1").Socket, "rm", "--detach", name).Run()
	})
	return p
}

func (p *project) write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// skep runs a command in the project's directory, and returns all that it printed.
func (p *project) skep(t *testing.T, stdin string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), skepBinary(t), append([]string{"-H", "unix://" + p.node(t, "m1").Socket}, args...)...)
	cmd.Dir, cmd.Stdin, cmd.Env = p.dir, strings.NewReader(stdin), append(os.Environ(), "DOCKER_CONFIG="+p.dir, "COMPOSE_PROJECT_NAME="+p.name)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// must runs a command that has to succeed and to print some texts.
func (p *project) must(t *testing.T, stdin, command string, want ...string) {
	t.Helper()
	out, err := p.skep(t, stdin, strings.Fields(command)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("skep %s does not say %q:\n%s", command, text, out)
		}
	}
}

const deployAndWait = "deploy --resolve-image never --wait"

// wantFiles waits until the only task of a service has files with some content.
func (p *project) wantFiles(t *testing.T, service, want string, files ...string) {
	t.Helper()
	eventually(t, time.Minute, service+" has "+want, func() string {
		out, err := p.skep(t, "", append([]string{"exec", p.name + "_" + service, "cat"}, files...)...)
		if err != nil || out != want {
			return out + errText(err)
		}
		return ""
	})
}

func (p *project) taskID(t *testing.T, service string) string {
	t.Helper()
	return p.wantRunning(t, "m1", p.name+"_"+service, 1, time.Minute)[0].ID
}

// TestComposeFiles deploys what users bring from Docker Compose.
func TestComposeFiles(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 1, 1)
	s.loadImages(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *swarm)
	}{
		{"Keys", testComposeKeys},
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

func testComposeKeys(t *testing.T, s *swarm) {
	id := s.docker(t, "m1", "create", testimage.V1)
	s.docker(t, "m1", "commit", "-c", `ENTRYPOINT ["/bin/testapp", "exit"]`, "-c", `CMD ["/bin/testapp", "pause"]`, id, "skep.test/entry:1")
	p := s.project(t, "keys", `
x-quick: &quick {deploy: {update_config: {monitor: 500ms}}}
services:
  own: {<<: *quick, image: "skep.test/entry:1", entrypoint: [], command: [/bin/testapp, pause], tmpfs: ["/run:exec,uid=7", "/tmp:noexec"]}
  bound: {<<: *quick, image: IMAGE, command: [serve], ports: ["127.0.0.1:8081:80", "8082:80"]}
  image: {<<: *quick, image: "skep.test/entry:1", entrypoint: "", environment: {TOPIC: "a/{{ .ID }}"}}
networks: {default: {driver: bridge}}
`)
	p.must(t, "", deployAndWait, "in place of a bridge")
	for url, answers := range map[string]bool{"127.0.0.1:8081": true, s.node(t, "m1").Addr + ":8082": true, s.node(t, "m1").Addr + ":8081": false} {
		if _, err := try(t, time.Minute, skepBinary(t), "dev", "exec", "--name", s.name, "w1", "curl", "-sSf", "-m", "5", url); (err == nil) != answers {
			t.Errorf("%s: %v", url, err)
		}
	}
	p.must(t, "", "exec keys_image -- /bin/busybox env", "TOPIC=a/{{ .ID }}\n")
	const script = `for d in /run /tmp; do cp /bin/busybox $d/true; $d/true 2>/dev/null && echo runs in $d; done; busybox stat -c %u /run`
	if out := s.inTask(t, "m1", "keys_own", "sh", "-c", script); out != "runs in /run\n7" {
		t.Errorf("tmpfs: %q", out)
	}
}

func testFailingDependency(t *testing.T, s *swarm) {
	p := s.project(t, "deps", `
services:
  sick: {image: IMAGE, command: [exit, "3"], restart: "no", healthcheck: {test: [CMD, /bin/testapp, exit, "1"], interval: 1s}}
  optional: {image: IMAGE, depends_on: {sick: {condition: service_healthy, required: false}}}
  plain: {image: IMAGE, depends_on: [sick]}
  strict: {image: IMAGE, depends_on: {sick: {condition: service_healthy}}}
`)
	out, err := p.skep(t, "", "deploy", "--resolve-image", "never")
	if err == nil || strings.Count(out, "although sick") != 2 || !strings.Contains(out, "service strict depends on it") {
		t.Errorf("%v\n%s", err, out)
	}
	if got := s.docker(t, "m1", "stack", "services", "--format", "{{.Name}}", "deps"); got != "deps_optional\ndeps_plain\ndeps_sick" {
		t.Errorf("the services are %q", got)
	}
}

func testDeployBuilds(t *testing.T, s *swarm) {
	if _, err := os.Stat("../bin/skep-buildkit"); err != nil {
		t.Skip("bin/skep-buildkit is not built: run make buildkit")
	}
	p := s.project(t, "built", `
services:
  app:
    build: {context: ., args: {WORD: hello}}
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 500ms}}
`)
	p.write(t, "Dockerfile", "FROM "+testimage.V1+"\nARG WORD\nCOPY . /app\nRUN [\"sh\", \"-c\", \"echo $WORD >/word; ls -A /app >/list\"]\n")
	p.write(t, ".dockerignore", "\ufeff*.yaml\r\nDockerfile\r\n")
	p.write(t, "version", "1")
	p.must(t, "", "deploy --plan", "builds the image built-app:latest first")
	if out, err := p.skep(t, "", "deploy", "--no-build"); err == nil || !strings.Contains(out, "no image built-app:latest") {
		t.Errorf("--no-build without an image: %v\n%s", err, out)
	}
	p.must(t, "", "deploy --wait", "created service built_app")
	p.wantFiles(t, "app", "hello\n1", "/word", "/app/version")
	if list := s.inTask(t, "m1", "built_app", "cat", "/list"); list != "version" {
		t.Errorf(".dockerignore was not obeyed: %s", list)
	}
	p.must(t, "", "deploy --wait", "unchanged service built_app")
	s.docker(t, "m1", "service", "create", "--detach", "--no-resolve-image", "--replicas", "0", "--name", "base", testimage.V1)
	if image := s.docker(t, "m1", "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "base"); !strings.Contains(image, "@") {
		t.Errorf("the base image of a build is taken for a pulled one, so it is not copied: %s", image)
	}
	s.docker(t, "m1", "service", "rm", "base")
	p.write(t, "version", "2")
	p.must(t, "", "deploy --wait", "updated service built_app")
	p.wantFiles(t, "app", "2", "/app/version")
	p.write(t, "Dockerfile", "FROM "+testimage.V1+"\nRUN [\"/bin/testapp\", \"exit\", \"9\"]\n")
	if out, err := p.skep(t, "", "deploy"); err == nil || !strings.Contains(out, "nothing was deployed") {
		t.Errorf("a build that fails: %v\n%s", err, out)
	}
}

func testFilesAreFollowed(t *testing.T, s *swarm) {
	p := s.project(t, "files", `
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
	p.write(t, "site", "one ")
	p.write(t, "pw", "first")
	p.must(t, "", deployAndWait)
	db := p.taskID(t, "db")

	p.write(t, "site", "two ")
	p.must(t, "", "deploy --resolve-image never --plan", "config files_site: version 1 → version 2", "files_web: 1 task restarts")
	p.must(t, "", deployAndWait, "updated config files_site to version 2", "unchanged service files_db")
	p.wantFiles(t, "web", "two first", "/site", pw)
	p.must(t, "", "rollback files_web")
	p.wantFiles(t, "web", "one first", "/site", pw)

	p.must(t, "", "secret rotate files_pw --plan --skip files_db", "files_web: 1 task restarts", "files_db: no task restarts")
	p.must(t, "rotated", "secret rotate files_pw --skip files_db", "files_db is not restarted")
	p.must(t, "", deployAndWait, "its rotated value stays", "unchanged service files_db")
	p.wantFiles(t, "web", "two rotated", "/site", pw)
	p.write(t, "site", "three ")
	s.docker(t, "m1", "stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(p.dir, "compose.yaml"), "files")
	p.wantFiles(t, "web", "three rotated", "/site", pw)
	if p.wantFiles(t, "db", "first", pw); p.taskID(t, "db") != db {
		t.Error("the service that the rotation skipped was restarted")
	}

	p.write(t, "pw", "second")
	p.must(t, "", deployAndWait, "updated secret files_pw to version 3")
	p.wantFiles(t, "db", "second", pw)
	s.wantProblem(t, "m1", time.Minute)
	s.docker(t, "m1", "service", "create", "--detach", "--name", "outside", "--secret", "files_pw", testimage.V1)
	if out, err := p.skep(t, "", "rm", "files"); err == nil || !strings.Contains(out, "removed network") || !strings.Contains(out, "again") {
		t.Errorf("while another service uses the secret: %v\n%s", err, out)
	}
	s.docker(t, "m1", "service", "rm", "outside")
	p.must(t, "", "rm files")
	if left := s.docker(t, "m1", "config", "ls", "-q") + s.docker(t, "m1", "secret", "ls", "-q"); left != "" {
		t.Errorf("versions are left: %s", left)
	}
}

// testBadSecret: a service that a new value has failed does not get it again by a rollback of the stack.
func testBadSecret(t *testing.T, s *swarm) {
	p := s.project(t, "bad", `
services:
  app:
    image: IMAGE
    entrypoint: [sh, -c, "[ $$(cat /run/secrets/pw) = good ] && exec /bin/testapp"]
    env_file: [app.env]
    secrets: [pw]
    deploy: {update_config: {monitor: 2s, failure_action: rollback}, rollback_config: {monitor: 500ms}}
secrets: {pw: {file: ./pw}}
`)
	p.write(t, "pw", "good")
	for _, release := range []string{"1", "2"} {
		p.write(t, "app.env", "RELEASE="+release)
		p.must(t, "", deployAndWait)
	}
	p.write(t, "pw", "wrong")
	if out, err := p.skep(t, "", strings.Fields(deployAndWait)...); err == nil || !strings.Contains(out, "restore the file") {
		t.Fatalf("%v\n%s", err, out)
	}
	s.wantProblem(t, "m1", time.Minute, "skep secret rollback bad_pw")
	p.must(t, "", "rollback bad_app")
	p.wantFiles(t, "app", "good", "/run/secrets/pw")
	p.write(t, "pw", "good")
	p.must(t, "", deployAndWait, "updated secret bad_pw to version 1")
}

func testOwnStackFirst(t *testing.T, s *swarm) {
	s.docker(t, "m1", "network", "create", "--driver", "overlay", "aproxy") // looked through first
	deploy := func(name, networks string) *project {
		p := s.project(t, name, `
x-quick: &quick {image: IMAGE, deploy: {update_config: {monitor: 500ms}}}
services:
  app: {<<: *quick, networks: [default, aproxy]}
  db: {<<: *quick, command: [serve], environment: {GREETING: `+name+`}, networks: `+networks+`}
networks: {aproxy: {external: true}}
`)
		p.must(t, "", deployAndWait)
		return p
	}
	blog, shop := deploy("blog", "[default, aproxy]"), deploy("shop", "[default]")
	shop.must(t, "", "exec shop_app /bin/testapp get http://db/", " shop ")
	shop.must(t, "", "exec shop_app /bin/testapp get http://blog_db/", " blog ")
	blog.must(t, "", "exec blog_app /bin/testapp get http://db/", " blog ")
	shop.must(t, "", "scale shop_db=0")
	if out, err := shop.skep(t, "", "exec", "shop_app", "/bin/testapp", "get", "http://db/"); err == nil {
		t.Errorf("without its own database, the shop reaches %s", out)
	}
}
