package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestClients runs the basic operations of third-party clients. With SKEP_FULL it runs all that are installed. The
// results are in docs/reference/clients.md.
func TestClients(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	t.Run("recreation", func(t *testing.T) {
		testRecreation(t, s.Node(t, "m1").Socket, s)
		harness.CheckClientsRow(t, "Docker's client", harness.VersionOf(t, "docker", "--version"), "all other tests use it",
			"see the [API](api.md)")
		harness.CheckClientsRow(t, "[Watchtower](#watchtower) and others that recreate containers", "its calls, without the program",
			"the new container has all settings, networks, aliases and fixed addresses of the old one", "anonymous volumes")
	})
	for _, c := range []struct {
		name, program, source string
		test                  func(t *testing.T, s *harness.Swarm, program string)
		version               []string // the command that prints it
		row, works, differs   string   // in the table of clients
	}{
		{
			"compose", "docker-compose", "conda-forge's docker-compose", testCompose,
			// conda-forge's build does not know its version, but its package does.
			[]string{
				"sh", "-c", `docker-compose --version | grep '[0-9]' || ls "$(dirname "$(command -v docker-compose)")/../conda-meta" | ` +
					`grep docker-compose`,
			},
			"[Compose](#compose)", "`up`, `ps`, `logs`, `exec`, `down`; health checks, configs, secrets, volumes",
			"a volume with a name of one letter",
		},
		{
			"buildx", "docker-buildx", "conda-forge's docker-buildx", testBuildx,
			[]string{
				"sh", "-c", `docker-buildx version | grep -o 'v[1-9][0-9.]*\|v0\.[1-9][0-9.]*' || ` +
					`ls "$(dirname "$(command -v docker-buildx)")/../conda-meta" | grep docker-buildx`,
			},
			"[Buildx](#buildx), with the default builder",
			"`build`, `bake`, `ls`, `du`; secrets, ssh, cache mounts, `--load`, `--push`; `docker compose build`", "`--network NAME`",
		},
		{
			"ansible", "ansible-playbook", "Debian's ansible, python3-docker and python3-jsondiff", testAnsible,
			[]string{"ansible-galaxy", "collection", "list", "community.docker"},
			"[Ansible](#ansible), community.docker", "containers, networks, volumes, secrets, configs, services, stacks, nodes", "a secret in use",
		},
		{
			"opentofu", tofu, "conda-forge's opentofu and terraform-provider-docker", testOpenTofu,
			[]string{tofu, "version"},
			"[OpenTofu](#opentofu), provider `docker`", "networks, volumes, secrets, configs and services: create, plan, replace, destroy", "",
		},
		{
			"traefik", "traefik", "conda-forge's traefik", testTraefik,
			[]string{"traefik", "version"},
			"[Traefik](#traefik), provider `swarm`", "finds services by their labels, routes to all their tasks", "",
		},
		{
			"prometheus", "promtool", "Debian's prometheus", testPrometheus,
			[]string{"promtool", "--version"},
			"[Prometheus](#prometheus), `dockerswarm_sd_configs`", "lists tasks, nodes and services; containers with `docker_sd_configs`", "",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			harness.SkipUnlessFull(t)
			program, err := exec.LookPath(c.program)
			if err != nil {
				t.Skipf("%s is not installed: it comes with %s", c.program, c.source)
			}
			c.test(t, s, program)
			harness.CheckClientsRow(t, c.row, harness.VersionOf(t, c.version...), c.works, c.differs)
		})
	}
}

// runClient runs a program that finds the manager by DOCKER_HOST.
func runClient(t *testing.T, s *harness.Swarm, program string, args ...string) string {
	t.Helper()
	return harness.Run(t, "env", append([]string{"DOCKER_HOST=unix://" + s.Node(t, "m1").Socket, "LC_ALL=C.UTF-8", program}, args...)...)
}

// testCompose starts two services, of which one waits for the other and finds it by its name.
func testCompose(t *testing.T, s *harness.Swarm, program string) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(`
name: shop
services:
  web:
    image: `+testimage.V1+`
    command: [serve, ":80"]
    volumes: [data:/data]
    configs: [{source: greeting, target: /greeting}]
    healthcheck: {test: [CMD, /bin/testapp, get, "http://127.0.0.1/"], interval: 1s, retries: 20}
  guest:
    image: `+testimage.V1+`
    entrypoint: [/bin/busybox, sh, -c, "wget -qO- http://web/ >/dev/null && echo found && exec /bin/testapp"]
    depends_on: {web: {condition: service_healthy}}
volumes: {data: }
configs: {greeting: {content: hello}}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	compose := func(args ...string) string {
		t.Helper()
		return runClient(t, s, program, append([]string{"-f", file}, args...)...)
	}
	compose("up", "-d")
	if out := compose("ps", "--format", "{{.Service}} {{.State}}"); !strings.Contains(out, "web running") ||
		!strings.Contains(out, "guest running") {
		t.Errorf("compose ps: %s", out)
	}
	harness.Eventually(t, 20*time.Second, "one service finds the other", func() error {
		return harness.Contains(compose("logs", "guest"), "found")
	})
	if out := compose("exec", "-T", "web", "cat", "/greeting"); out != "hello" {
		t.Errorf("the config holds %q", out)
	}
	before := compose("ps", "-q")
	if compose("up", "-d"); compose("ps", "-q") != before {
		t.Error("a second up replaced containers")
	}
	compose("down", "-v", "-t", "1")
	for _, kind := range []string{"container", "network", "volume"} {
		if left := s.Docker(t, "m1", kind, "ls", "-q", "--filter", "label=com.docker.compose.project=shop"); left != "" {
			t.Errorf("compose down left a %s: %s", kind, left)
		}
	}
}

const playbook = `
- hosts: localhost
  connection: local
  gather_facts: false
  vars: {ansible_python_interpreter: /usr/bin/python3, value: "1"}
  tasks:
  - community.docker.docker_network: {name: books, driver: overlay, attachable: true}
  - community.docker.docker_container:
      {name: shelf, image: "` + testimage.V1 + `", command: [serve], pull: false, env: {VALUE: "{{ value }}"},
       networks: [{name: books, aliases: [s]}], volumes: ["books:/books"]}
  - community.docker.docker_secret: {name: key, data: "{{ value }}"}
  - community.docker.docker_stack:
      name: library
      resolve_image: never
      compose: [{version: "3.8", services: {desk: {image: "` + testimage.V1 + `", environment: {VALUE: "{{ value }}"}}}}]
`

// testAnsible runs a playbook three times: to create, to check idempotence, and to apply a change.
func testAnsible(t *testing.T, s *harness.Swarm, program string) {
	if out, err := harness.Try(t, time.Minute, "/usr/bin/python3", "-c", "import docker, jsondiff"); err != nil {
		t.Skipf("needs Debian's python3-docker and python3-jsondiff: %s", out)
	}
	file := filepath.Join(t.TempDir(), "playbook.yaml")
	if err := os.WriteFile(file, []byte(playbook), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ what, value, want string }{
		{"first", "1", "changed=4"}, {"again", "1", "changed=0"}, {"with another value", "2", "changed=3"},
	} {
		if out := runClient(t, s, program, "-i", "localhost,", "-e", "value="+step.value, file); !strings.Contains(out, step.want) {
			t.Errorf("%s: want %s:\n%s", step.what, step.want, out)
		}
	}
	if env := s.Docker(t, "m1", "inspect", "--format", "{{.Config.Env}}", "shelf") + s.Docker(t, "m1", "service", "inspect",
		"--format", "{{.Spec.TaskTemplate.ContainerSpec.Env}}", "library_desk"); strings.Count(env, "VALUE=2") != 2 {
		t.Errorf("after a change: %s", env)
	}
}

// testTraefik runs Traefik as a service on a manager. It finds another service by its labels and routes to its tasks.
func testTraefik(t *testing.T, s *harness.Swarm, program string) {
	mounts := []string{
		"--mount", "type=bind,readonly,target=/traefik,source=" + program,
		"--mount", "type=bind,target=/var/run/docker.sock,source=" + s.Node(t, "m1").Socket,
	}
	if loader := harness.DynamicLoader(t, program); loader != "" {
		file, err := filepath.EvalSymlinks(loader)
		if err != nil {
			t.Fatal(err)
		}
		mounts = append(mounts, "--mount", "type=bind,readonly,target="+loader+",source="+file)
	}
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "front")
	s.Docker(t, "m1", "service", "create", "--quiet", "--name", "hello", "--network", "front", "--replicas", "2",
		"--label", "traefik.enable=true",
		"--label", "traefik.http.routers.hello.rule=Host(`hello.test`)", "--label", "traefik.http.services.hello.loadbalancer.server.port=80",
		testimage.V1, "serve", ":80")
	s.Docker(t, "m1", slices.Concat([]string{
		"service", "create", "--quiet", "--name", "traefik", "--network", "front", "--constraint", "node.role==manager",
		"--publish", "18080:8000",
	},
		mounts, []string{
			"--entrypoint", "/traefik", testimage.V1, "--entrypoints.web.address=:8000", "--providers.swarm.endpoint=unix:///var/run/docker.sock",
			"--providers.swarm.exposedbydefault=false", "--providers.swarm.network=front", "--providers.swarm.refreshseconds=1",
		})...)
	seen := map[string]bool{}
	harness.Eventually(t, 30*time.Second, "both tasks answer through Traefik", func() error {
		out, err := harness.Try(t, 5*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "curl",
			"-sSf", "-H", "Host: hello.test", "http://127.0.0.1:18080/")
		if err != nil {
			return err
		}
		seen[strings.Fields(out)[0]] = true
		if len(seen) < 2 {
			return fmt.Errorf("got %v", seen)
		}
		return nil
	})
}

// testPrometheus lists what Prometheus would scrape.
func testPrometheus(t *testing.T, s *harness.Swarm, program string) {
	s.Docker(t, "m1", "service", "create", "--quiet", "--name", "measured", "--publish", "18081:80", "--label", "team=bees",
		testimage.V1, "serve", ":80")
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	config := "scrape_configs:\n"
	for _, role := range []string{"tasks", "nodes", "services"} {
		config += fmt.Sprintf("- {job_name: %s, dockerswarm_sd_configs: [{role: %s, host: %q}]}\n", role, role, "unix://"+s.Node(t, "m1").Socket)
	}
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	for role, want := range map[string][]string{
		"tasks": {`"__meta_dockerswarm_task_state": "running"`, `"__meta_dockerswarm_service_label_team": "bees"`},
		"nodes": {
			`"__meta_dockerswarm_node_hostname": "m1"`, `"__meta_dockerswarm_node_hostname": "w1"`,
			`"__meta_dockerswarm_node_manager_leader": "true"`,
		},
		"services": {`"__meta_dockerswarm_service_name": "measured"`, `"__meta_dockerswarm_service_endpoint_port_publish_mode": "ingress"`},
	} {
		out := harness.Run(t, program, "check", "service-discovery", "--timeout", "5s", file, role)
		for _, label := range want {
			if !strings.Contains(out, label) {
				t.Errorf("%s: no %s in %s", role, label, out)
			}
		}
	}
}

// testRecreation recreates a container from its inspect output, with the same sequence of calls as Watchtower.
func testRecreation(t *testing.T, socket string, s *harness.Swarm) {
	api := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	defer api.CloseIdleConnections()
	call := func(method, path string, body any) map[string]any {
		t.Helper()
		data, err := json.Marshal(body)
		if err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequestWithContext(t.Context(), method, "http://skep"+path, bytes.NewReader(data))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		res, err := api.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		answer, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode >= http.StatusBadRequest {
			t.Fatalf("%s %s: %s %s %v", method, path, res.Status, answer, err)
		}
		out := map[string]any{}
		if len(bytes.TrimSpace(answer)) > 0 {
			if err := json.Unmarshal(answer, &out); err != nil {
				t.Fatal(err)
			}
		}
		return out
	}
	s.Docker(t, "m1", "network", "create", "--subnet", "10.99.1.0/24", "again-a")
	s.Docker(t, "m1", "network", "create", "--subnet", "10.99.2.0/24", "again-b")
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "--attachable", "again-c")
	s.Docker(t, "m1", "run", "-d", "--name", "again", "--hostname", "host", "--network", "again-b", "--ip", "10.99.2.77",
		"--mac-address", "02:42:0a:63:02:aa", "--network-alias", "bee",
		"--publish", "18082:80", "--volume", "again:/v", "--volume", "/tmp:/h:ro", "--tmpfs", "/t:size=1m",
		"--mount", "type=volume,source=other,target=/o,volume-nocopy",
		"--env", "A=1", "--label", "k=v", "--user", "web", "--workdir", "/tmp", "--init", "--read-only", "--memory", "100m", "--cpus", "0.5",
		"--pids-limit", "99", "--shm-size", "10m",
		"--ulimit", "nofile=1000:2000", "--cap-add", "NET_ADMIN", "--cap-drop", "MKNOD", "--sysctl", "net.ipv4.ip_forward=1",
		"--restart", "on-failure:3", "--log-opt", "max-size=1m",
		"--add-host", "a:1.2.3.4", "--dns", "9.9.9.9", "--stop-timeout", "3", "--stop-signal", "INT", "--health-cmd", "true",
		"--security-opt", "no-new-privileges",
		"--group-add", "7", "--device", "/dev/null:/dev/nothing", testimage.V1, "pause")
	s.Docker(t, "m1", "network", "connect", "--alias", "wasp", "--ip", "10.99.1.5", "again-a", "again")
	s.Docker(t, "m1", "network", "connect", "--alias", "ant", "again-c", "again")

	old := call("GET", "/containers/again/json", nil)
	id := fmt.Sprint(old["Id"])
	networks := part(t, old, "NetworkSettings", "Networks")
	config := maps.Clone(part(t, old, "Config"))
	config["HostConfig"] = old["HostConfig"]
	config["NetworkingConfig"] = map[string]any{"EndpointsConfig": map[string]any{"again-a": networks["again-a"]}}
	call("POST", "/containers/"+id+"/stop", nil)
	call("DELETE", "/containers/"+id, nil)
	call("POST", "/containers/create?name=again", config)
	call("POST", "/networks/again-a/disconnect", map[string]any{"Container": "again", "Force": true})
	for _, name := range slices.Sorted(maps.Keys(networks)) {
		call("POST", "/networks/"+name+"/connect", map[string]any{"Container": "again", "EndpointConfig": networks[name]})
	}
	call("POST", "/containers/again/start", nil)

	made := call("GET", "/containers/again/json", nil)
	for _, key := range []string{"Config", "HostConfig", "Mounts", "Path", "Args"} {
		if d := cmp.Diff(old[key], made[key]); d != "" {
			t.Errorf("%s: %s", key, d)
		}
	}
	now := part(t, made, "NetworkSettings", "Networks")
	if d := cmp.Diff(slices.Sorted(maps.Keys(networks)), slices.Sorted(maps.Keys(now))); d != "" {
		t.Fatalf("networks: %s", d)
	}
	for name := range networks {
		before, after := part(t, networks, name), part(t, now, name)
		keys := []string{"Aliases", "IPAMConfig", "NetworkID"}
		if name == "again-b" {
			keys = append(keys, "IPAddress", "MacAddress")
		}
		for _, key := range keys {
			if d := cmp.Diff(before[key], after[key]); d != "" {
				t.Errorf("network %s: %s: %s", name, key, d)
			}
		}
	}
}

// part returns a nested object.
func part(t *testing.T, object map[string]any, path ...string) map[string]any {
	t.Helper()
	for _, key := range path {
		next, ok := object[key].(map[string]any)
		if !ok {
			t.Fatalf("%s is %v", key, object[key])
		}
		object = next
	}
	return object
}
