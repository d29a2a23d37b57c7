package services

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// stackFile has settings that the two tools encode differently, and a container that is slow to stop.
const stackFile = `
services:
  slow:
    image: ` + testimage.V1 + `
    entrypoint: ["/bin/busybox", "sh", "-c", "trap '' TERM; while :; do sleep 1; done"]
    stop_grace_period: 4s
    environment: {B: "2", A: "1", UNSET: }
    secrets: [password]
    configs: [{source: settings, target: /etc/settings}]
    volumes: ["data:/data", "/tmp:/host:ro"]
    cap_add: [NET_ADMIN]
    deploy: {replicas: 2, placement: {constraints: [node.role==manager]}}
  plain: {image: ` + testimage.V1 + `, command: ["serve"], networks: [default, back], ports: ["18099:80"]}
networks: {back: {ipam: {config: [{subnet: 10.77.0.0/24}]}}}
secrets: {password: {file: ./compose.yaml}}
configs: {settings: {file: ./compose.yaml}}
volumes: {data: }
`

// testStacks deploys a stack with both tools alternately, which must not replace any task. Then it removes the stack
// and deploys it again while its containers are still stopping, as CI jobs do.
func testStacks(t *testing.T, s *harness.Swarm, m string) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(stackFile), 0o600); err != nil {
		t.Fatal(err)
	}
	docker := func() {
		t.Helper()
		s.Docker(t, m, "stack", "deploy", "--detach", "--resolve-image", "never", "-c", file, "st")
	}
	ids := func() []string {
		t.Helper()
		var out []string
		for service, n := range map[string]int{"st_slow": 2, "st_plain": 1} {
			for _, one := range s.WantRunning(t, m, service, n, 30*time.Second) {
				out = append(out, one.ID)
			}
		}
		slices.Sort(out)
		return out
	}
	docker()
	before := ids()
	for range 2 {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "deploy", "-d", "--name", "st", "--resolve-image", "never", file)
		if after := ids(); !slices.Equal(before, after) {
			t.Fatalf("skep deploy replaced tasks: %v became %v", before, after)
		}
		docker()
		if after := ids(); !slices.Equal(before, after) {
			t.Fatalf("docker stack deploy replaced tasks: %v became %v", before, after)
		}
	}
	testPlanned(t, s, m, file)
	for service, n := range map[string]int{"st_slow": 2, "st_plain": 1} {
		if all, err := s.Tasks(t, m, service); err != nil || len(all) != n { // with those that were replaced
			t.Errorf("%s had %d tasks, want %d (%v)", service, len(all), n, err)
		}
	}
	s.Docker(t, m, "stack", "rm", "st")
	docker()
	for _, id := range ids() {
		if slices.Contains(before, id) {
			t.Errorf("task %s outlived its stack", id)
		}
	}
	s.Docker(t, m, "stack", "rm", "st")

	// A file with the single-host network driver of Compose.
	bridge := "services: {a: {image: x, networks: [n]}}\nnetworks: {n: {driver: bridge}}\n"
	if err := os.WriteFile(file, []byte(bridge), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := s.TryDocker(t, 20*time.Second, m, "stack", "deploy", "--detach", "--resolve-image", "never", "-c", file, "br")
	if err == nil || !strings.Contains(out, "The network br_n cannot be used with services. Only networks scoped to the swarm can be used") {
		t.Errorf("a service on a local network: %v, %s", err, out)
	}
	s.Docker(t, m, "stack", "rm", "br")
}

// hooksFile has a service with hooks, and one whose hook fails.
const hooksFile = `
services:
  web:
    image: ` + testimage.V1 + `
    entrypoint: ["/bin/busybox", "sh", "-c", "trap 'echo signal >> /notes/said; exit' TERM; while :; do sleep 0.1; done"]
    volumes: [".:/notes"]
    user: "1000"
    post_start:
      - {command: [/bin/busybox, sh, -c, 'echo started by $$(/bin/busybox id -u) $$A in $$PWD >> said'],
         user: "0", working_dir: /notes, environment: {A: b}}
    pre_stop:
      - {command: [/bin/busybox, sh, -c, 'echo stopping >> /notes/said'], user: "0"}
  bad:
    image: ` + testimage.V1 + `
    post_start: [{command: [/bin/busybox, sh, -c, 'echo no database >&2; exit 7']}]
    deploy: {restart_policy: {condition: none}}
  keys:
    image: ` + testimage.V1 + `
    entrypoint: [/bin/busybox, sleep, "1000"]
    hostname: h1
    domainname: example.org
    user: "1000:1001"
    group_add: ["44"]
    working_dir: /etc
    environment: {A: b}
    read_only: true
    tmpfs: /scratch:size=5m
    shm_size: 33m
    ulimits: {nofile: 99}
    sysctls: {net.core.somaxconn: "77"}
    extra_hosts: ["printer:10.9.8.7"]
    dns_search: [corp.example]
    dns_opt: [ndots:3]
    oom_score_adj: 9
    umask: 027
    init: true
    networks: {default: {interface_name: inner0}}
    volumes: [{type: image, source: "` + testimage.V2 + `", target: /other, image: {subpath: bin}}]
    configs: [{source: said, target: /what, mode: 0o440, uid: "1000"}]
configs: {said: {content: something}}
`

// testHooks deploys a service whose hooks log when they run, and one that checks the effect of its compose keys in its
// container.
func testHooks(t *testing.T, s *harness.Swarm, m string) {
	dir := t.TempDir()
	notes := filepath.Join(dir, "said")
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(hooksFile), 0o600), os.WriteFile(notes, nil, 0o600),
		os.Chmod(notes, 0o666)); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "deploy", "-d", "--name", "hooks", "--resolve-image", "never",
		filepath.Join(dir, "compose.yaml"))
	s.WantRunning(t, m, "hooks_web", 1, 30*time.Second)
	harness.Eventually(t, 30*time.Second, "the task with a bad hook reports it", func() error {
		all, err := s.Tasks(t, m, "hooks_bad")
		if err != nil || len(all) != 1 || !strings.Contains(all[0].Error, "post_start hook exited with status 7: no database") {
			return harness.Unexpected(fmt.Sprint(all), err)
		}
		return nil
	})
	one := s.WantRunning(t, m, "hooks_keys", 1, 30*time.Second)[0]
	container := s.Docker(t, one.Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+one.ID)
	for script, want := range map[string]string{
		"hostname; cat /proc/sys/kernel/domainname":                  "h1 example.org",
		"id -u; id -g; id -G; pwd; echo $A":                          "1000 1001 1001 44 /etc b",
		"touch /x 2>&1 | grep -o Read-only":                          "Read-only",
		"df -m /scratch /dev/shm | awk '{print $2}'":                 "1M-blocks 5 33",
		"ulimit -n; cat /proc/sys/net/core/somaxconn":                "99 77",
		"grep -c '10.9.8.7.printer' /etc/hosts":                      "1",
		"grep -E 'search|options' /etc/resolv.conf":                  "search corp.example options ndots:3",
		"cat /proc/1/oom_score_adj /proc/1/comm":                     "9 docker-init",
		"grep Umask /proc/1/status":                                  "Umask: 0027",
		"ls /other/testapp; touch /other/x 2>&1 | grep -o Read-only": "/other/testapp Read-only",
		"ls /sys/class/net | grep inner0":                            "inner0",
		"ls -ln /what | awk '{print $1,$3}'":                         "-r--r----- 1000",
	} {
		got := s.ExecIn(t, one.Node, container, "/bin/busybox", "sh", "-c", script)
		if strings.Join(strings.Fields(got), " ") != want {
			t.Errorf("%s in the container: %q, want %q", script, got, want)
		}
	}
	s.Docker(t, m, "stack", "rm", "hooks")
	harness.Eventually(t, 30*time.Second, "all hooks ran, in their order", func() error {
		said, err := os.ReadFile(notes)
		if want := "started by 0 b in /notes\nstopping\nsignal\n"; err != nil || string(said) != want {
			return harness.Unexpected(string(said), err)
		}
		return nil
	})
}

// testPlanned applies a saved plan, which is rejected once the stack has changed.
func testPlanned(t *testing.T, s *harness.Swarm, m, file string) {
	t.Helper()
	deploy := func(args ...string) (string, error) {
		return harness.Try(t, time.Minute, harness.SkepBinary(t),
			append([]string{"--json", "-H", "unix://" + s.Node(t, m).Socket, "deploy", "--name", "st", "--resolve-image", "never", file},
				args...)...)
	}
	plan := func() string {
		var plan struct{ ID string }
		if out, err := deploy("--plan"); err != nil || json.Unmarshal([]byte(out), &plan) != nil || plan.ID == "" {
			t.Fatalf("skep deploy --plan: %v, %s", err, out)
		}
		return plan.ID
	}
	old := plan()
	s.Docker(t, m, "service", "update", "--quiet", "--detach", "--label-add", "mine=x", "st_plain")
	if out, err := deploy("--as-planned", old); err == nil || !strings.Contains(out, "plan "+old+" is out of date") {
		t.Errorf("an old plan: %v, %s", err, out)
	}
	label := func() string {
		return s.Docker(t, m, "service", "inspect", "--format", `{{index .Spec.Labels "mine"}}`, "st_plain")
	}
	if got := label(); got != "x" {
		t.Errorf("an outdated plan was applied: the label is %q", got)
	}
	if out, err := deploy("--as-planned", plan()); err != nil || label() != "" {
		t.Errorf("the present plan: %v, %s", err, out)
	}
}
