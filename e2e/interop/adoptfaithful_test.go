package interop

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// adoptData has the projects of these tests, and the inspections that the unit tests of the plan replay.
const adoptData = "../../internal/edge/cli/adopt/testdata"

const moveBoth = "--project proxy --project shop --stop-source --start"

// shell runs a command line in the directory of a project, as a user would paste it. compose is the program of Compose.
func (h *composeHost) shell(t *testing.T, compose, project, line string) (string, error) {
	t.Helper()
	const prelude = `cd "$1"; export DOCKER_HOST=$2 SKEP_HOST=$3 PATH=$4:$PATH; program=$5
compose() { "$program" "$@"; }; exec 2>&1 </dev/null; `
	line = regexp.MustCompile(`^docker[ -]compose`).ReplaceAllString(line, "compose")
	return harness.Try(t, 3*time.Minute, "sh", "-c", prelude+line, "sh", filepath.Join(h.dir, project), "unix://"+h.s.Node(t, "d1").Socket,
		"unix://"+h.s.Node(t, "m1").Socket, filepath.Dir(harness.SkepBinary(t)), compose)
}

// startRealisticHost runs a shop with several files and profiles, and a proxy in its own project.
func startRealisticHost(t *testing.T, compose string) (h *composeHost, run func(project, line string) string) {
	t.Helper()
	h = newComposeHost(t, 0)
	if err := os.CopyFS(h.dir, os.DirFS(adoptData+"/projects")); err != nil {
		t.Fatal(err)
	}
	run = func(project, line string) string {
		t.Helper()
		out, err := h.shell(t, compose, project, line)
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
		return out
	}
	const shop = "compose -f docker-compose.yml -f production.yml --env-file production.env "
	h.s.Docker(t, "d1", "network", "create", "web")
	run("shop", shop+"--profile workers --profile setup up -d")
	if compose == "docker-compose" || harness.EngineVersion() != "29" { // with Docker 29, Compose 1 cannot recreate a container
		run("shop", shop+"up -d --force-recreate --no-deps db")
	}
	run("shop", shop+"--profile workers stop admin")
	run("proxy", "compose up -d")
	return h, run
}

// advised returns the last command in backquotes that begins with a prefix.
func advised(t *testing.T, out, prefix string) string {
	t.Helper()
	found := regexp.MustCompile("`("+prefix+"[^`]*)`").FindAllStringSubmatch(out, -1)
	if found == nil {
		t.Fatalf("no command begins with %q:\n%s", prefix, out)
	}
	return found[len(found)-1][1]
}

func composePrograms(t *testing.T) map[string]string {
	t.Helper()
	old, err := filepath.Abs("../../bin/compose-1/docker-compose")
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{"compose-5": "docker-compose", "compose-1.29": old}
}

// TestAdoptRealisticHost checks that neither the import, nor the commands that it prints, nor the rollback change what runs.
// With SKEP_RECORD=1, it stores Docker's inspections for the unit tests.
func TestAdoptRealisticHost(t *testing.T) {
	for version, compose := range composePrograms(t) {
		t.Run(version, func(t *testing.T) {
			h, run := startRealisticHost(t, compose)
			onDocker, runs := h.running(t, "d1"), h.read(t, "shop/uploads/runs")
			if os.Getenv("SKEP_RECORD") != "" {
				h.record(t, filepath.Join(adoptData, "docker-"+harness.EngineVersion()+"-"+version+".json"))
			}
			run("shop", `docker exec $(docker ps -qf name=shop.db) sh -c 'echo orders >/data/table'`)
			h.importing(t, moveBoth+" --dry-run", "RUNS AGAIN", "profiles: [setup]")
			h.edit(t, "shop/docker-compose.yml", "  migrate:\n    image", "  migrate:\n    profiles: [setup]\n    image")

			h.killAt(t, moveBoth, "copied the last changes") // after which Docker cannot tell which services ran
			deploy := advised(t, h.importing(t, moveBoth), "skep deploy --name shop")
			wantProduction := func(after string) {
				t.Helper()
				got := execTask(t, h.s, "m1", "shop_db", `echo "$PASSWORD$DEBUG" $(cat /data/table)`) + "\n" +
					sortLines(h.s.Docker(t, "m1", "service", "ls", "--format", "{{.Name}}"))
				if want := "production orders\nproxy_proxy\nshop_app\nshop_db\nshop_worker"; got != want || h.read(t, "shop/uploads/runs") != runs {
					t.Fatalf("after %s:\n%s\nwant\n%s\nthe setup services have written %q", after, got, want, h.read(t, "shop/uploads/runs"))
				}
				execTask(t, h.s, "m1", "proxy_proxy", "wget -qO- http://shop-app/")
			}
			wantProduction("the import")
			tasks := h.running(t, "m1")
			run("shop", deploy)
			wantProduction(deploy)

			out, err := h.shell(t, compose, "shop", "skep deploy --name shop --wait --profile setup")
			if err == nil {
				t.Fatalf("a deployment of the default files:\n%s", out)
			}
			wantTexts(t, out, "omits production.yml", "adds docker-compose.override.yml", "omits the env file production.env", "--accept")
			run("shop", advised(t, out, "skep deploy"))
			run("shop", "skep env set shop --env-file production.env")
			run("shop", regexp.MustCompile(`--env-file \S+`).ReplaceAllString(deploy, ""))
			if now := h.running(t, "m1"); now != tasks {
				t.Fatalf("deployments have replaced\n%s\nwith\n%s", tasks, now)
			}
			h.edit(t, "shop/production.yml", `"data:/data/"`, `"dev:/data/"`)
			out, err = h.shell(t, compose, "shop", deploy)
			if err == nil {
				t.Fatalf("a deployment that replaces the volume:\n%s", out)
			}
			wantTexts(t, out, "no longer mounts volume shop_data", "--accept")
			h.edit(t, "shop/production.yml", `"dev:/data/"`, `"data:/data/"`)

			run("shop", "skep rm shop")
			run("shop", deploy)
			wantProduction("a removal and " + deploy)
			wantTexts(t, h.s.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.Placement}}", "shop_app"), "node.id==")

			h.importing(t, "--project proxy --project shop --back")
			if now := h.running(t, "d1"); now != onDocker || h.read(t, "shop/uploads/runs") != runs {
				t.Errorf("Docker ran\n%s\nand now runs\n%s\nthe setup services have written %q", onDocker, now, h.read(t, "shop/uploads/runs"))
			}
			if version == "compose-5" { // the guide's last step; Compose 1 needs the files
				run("shop", "cd / && compose --project-name shop down --volumes --timeout 0")
				if left := run("shop", "docker ps -aqf label=com.docker.compose.project=shop; docker volume ls -qf name=shop"); left != "" {
					t.Errorf("Docker still has %s", left)
				}
			}
		})
	}
}

// TestAdoptAdvice runs the commands of Compose that a plan advises, and checks that they keep the project's files and profiles.
func TestAdoptAdvice(t *testing.T) {
	h, run := startRealisticHost(t, "docker-compose")
	onDocker, runs := h.running(t, "d1"), h.read(t, "shop/uploads/runs")
	h.edit(t, "shop/docker-compose.yml", `test: [CMD, "true"]`, `test: [CMD, "false"]`)
	h.write(t, "shop/production.env", "PASSWORD=rotated\n")
	run("proxy", advised(t, h.importing(t, moveBoth+" --dry-run", "another value of PASSWORD"), "docker compose"))
	var plan string
	harness.Eventually(t, time.Minute, "the plan names the unhealthy container", func() error {
		plan = h.importing(t, moveBoth+" --dry-run")
		return harness.Contains(plan, "shop-db-1 is unhealthy")
	})
	wantTexts(t, run("shop", advised(t, plan, "docker inspect")), `"ExitCode":1`)
	h.refused(t, moveBoth, "unhealthy")
	if now := h.running(t, "d1"); now != onDocker || h.read(t, "shop/uploads/runs") != runs || strings.Contains(plan, "another value") {
		t.Fatalf("Docker ran\n%s\nand now runs\n%s\n%s", onDocker, now, plan)
	}
	h.edit(t, "shop/docker-compose.yml", `{test: [CMD, "false"], interval: 1s}`, "{disable: true}")
	deploy := advised(t, h.importing(t, moveBoth), "skep deploy --name shop")

	run("shop", "skep rm shop")
	run("shop", deploy)
	execTask(t, h.s, "m1", "proxy_proxy", "wget -qO- http://shop-app/")
}

// TestAdoptEarlyProxy checks that a proxy may fail until the project of its upstream runs. Nothing shows that it is one.
func TestAdoptEarlyProxy(t *testing.T) {
	h := newComposeHost(t, 0)
	const edge = "networks: {default: {name: edge, external: true}}\n"
	h.write(t, "proxy/start.sh", "wget -qO /dev/null http://upstream/ && exec testapp serve\n")
	h.write(t, "proxy/compose.yaml", edge+"services: {proxy: {image: "+testimage.V1+`, restart: always, entrypoint: [sh, /start.sh],
  volumes: ["./start.sh:/start.sh:ro"]}}`)
	h.write(t, "shop/compose.yaml", edge+"services: {app: {image: "+testimage.V1+", container_name: upstream, command: [serve]}}")
	h.s.Docker(t, "d1", "network", "create", "edge")
	h.compose(t, "shop", "up", "--detach")
	h.compose(t, "proxy", "up", "--detach")
	h.importing(t, moveBoth, "The project runs on Skep")
	execTask(t, h.s, "m1", "proxy_proxy", "wget -qO- http://upstream/")
}

// edit replaces a text in a file below the directory of the projects.
func (h *composeHost) edit(t *testing.T, name, old, text string) {
	t.Helper()
	content := h.read(t, name)
	if !strings.Contains(content, old) {
		t.Fatalf("%s lacks %q", name, old)
	}
	h.write(t, name, strings.Replace(content, old, text, 1))
}

// record stores Docker's responses about its objects, by their paths. The directory of the projects becomes /projects.
func (h *composeHost) record(t *testing.T, file string) {
	t.Helper()
	paths := []string{"/networks/web", "/images/" + testimage.V1 + "/json"}
	for id := range strings.FieldsSeq(h.s.Docker(t, "d1", "ps", "--all", "--format", "{{.Names}}")) {
		paths = append(paths, "/containers/"+id+"/json")
	}
	for name := range strings.FieldsSeq(h.s.Docker(t, "d1", "volume", "ls", "--quiet")) {
		paths = append(paths, "/volumes/"+name)
	}
	engine, responses := h.s.Node(t, "d1"), map[string]json.RawMessage{}
	for _, path := range paths {
		body := harness.Run(t, "curl", "-fsS", "--unix-socket", engine.Socket, "http://docker"+path)
		responses[path] = json.RawMessage(strings.NewReplacer(h.dir, "/projects", engine.Dir, "/docker").Replace(body))
	}
	data, err := json.MarshalIndent(responses, "", " ")
	if err == nil {
		err = os.WriteFile(file, append(data, '\n'), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}
