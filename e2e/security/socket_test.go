package security

import (
	"errors"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const socketStack = `
version: "3.8"
x-task: &task
  image: IMAGE
  user: "1234"
  read_only: true
  environment: {PASSWORD: hunter2}
services:
  proxy:
    <<: *task
    deploy:
      labels: {skep.api: discovery, skep.api.stacks: "*"}
      placement: {constraints: [node.role==worker]}
  ci:
    <<: *task
    deploy:
      labels: {skep.api: operator, skep.userns: auto}
      placement: {constraints: [node.role==worker]}
  monitor:
    <<: *task
    deploy:
      labels: {skep.api: viewer}
      placement: {constraints: [node.role==manager]}
`

// TestTaskSockets calls the API from tasks that run without root, one in a user namespace, also while daemons restart.
func TestTaskSockets(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.CreateService(t, "m1", "blog_web", []string{"--detach", "--env", "PASSWORD=hunter2"}, "pause", "hunter2")
	p := s.NewProject(t, "shop", socketStack)
	s.Docker(t, "m1", "stack", "deploy", "--resolve-image", "never", "-c", filepath.Join(p.Dir, "compose.yaml"), "shop")
	nodes, containers := map[string]string{}, map[string]string{}
	for _, name := range []string{"proxy", "ci", "monitor"} {
		nodes[name] = s.WantRunning(t, "m1", "shop_"+name, 1, time.Minute)[0].Node
		containers[name] = s.Docker(t, nodes[name], "ps", "-q", "--filter", "name=shop_"+name)
	}
	call := func(task string, request ...string) string {
		t.Helper()
		return s.ExecIn(t, nodes[task], containers[task], append([]string{"/bin/testapp", "api"}, request...)...)
	}
	create := func(name, labels string) string {
		return `{"Name":"` + name + `","Labels":{` + labels + `},"TaskTemplate":{"ContainerSpec":{"Image":"` + testimage.V1 + `"}},` +
			`"Mode":{"Replicated":{"Replicas":0}}}`
	}
	for _, c := range []struct{ task, method, path, body, status, has, lacks string }{
		{"proxy", "GET", "/services", "", "200", "blog_web", "hunter2"},
		{"proxy", "GET", "/tasks", "", "200", "NodeID", "PASSWORD"},
		{"proxy", "GET", "/nodes", "", "200", "w1", ""},
		{"proxy", "GET", "/networks", "", "200", "shop_default", ""},
		{"proxy", "GET", "/events?since=0&until=" + strconv.FormatInt(time.Now().Unix()+1, 10), "", "200", "blog_web", `"container"`},
		{"proxy", "GET", "/configs", "", "403", "has the role discovery", ""},
		{"proxy", "GET", "/services/blog_web/logs?stdout=1", "", "403", "", ""},
		{"proxy", "DELETE", "/services/blog_web", "", "403", "", ""},
		{"monitor", "GET", "/services", "", "200", "=(hidden)", "hunter2"},
		{"monitor", "GET", "/services", "", "200", "shop_proxy", "blog_web"},
		{"monitor", "POST", "/services/create", create("shop_x", ""), "403", "needs the role operator", ""},
		{"ci", "POST", "/services/create", create("shop_x", ""), "201", "", ""},
		{"ci", "POST", "/services/create", create("blog_x", ""), "403", "", ""},
		{"ci", "POST", "/services/create", create("shop_y", `"skep.api":"viewer","skep.api.stacks":"*"`), "403", "more than task shop_ci.1.", ""},
		{"ci", "DELETE", "/services/blog_web", "", "404", "", ""},
		{"ci", "POST", "/containers/shop_proxy.1/exec", `{"Cmd":["true"]}`, "403", "no access into containers", ""},
		{"ci", "GET", "/skep/v1/whoami", "", "200", "task shop_ci.1.", ""},
	} {
		out := call(c.task, c.method, c.path, c.body)
		if !strings.HasPrefix(out, c.status) || !strings.Contains(out, c.has) || c.lacks != "" && strings.Contains(out, c.lacks) {
			t.Errorf("%s: %s %s: %.400s, want %s with %q and without %q", c.task, c.method, c.path, out, c.status, c.has, c.lacks)
		}
	}
	log, err := s.Skep(t, "m1", "audit", "ls")
	if err != nil || !lineHas(log, `"task shop_ci.1.`, "operator", "node w1", "POST /services/create", `"shop_x"`, "done") {
		t.Errorf("the audit log lacks the task's write: %v\n%s", err, log)
	}

	// An operator of the stack enters its tasks, except the one that sees all stacks.
	dir := t.TempDir()
	file := filepath.Join(dir, "anna.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", "anna", "--role", "operator", "--stack", "shop", "-o", file); err != nil {
		t.Fatal(out, err)
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "anna", file)
	for task, want := range map[string]string{"ci": "entered", "proxy": "is discovery of all stacks, so entering it needs the role admin"} {
		out, _ := harness.Try(t, time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "--", "env", "-u", "DOCKER_HOST",
			"NO_PROXY=*", "docker", "--config", dir, "--context", "anna", "exec", "shop_"+task+".1", "echo", "entered")
		if !strings.Contains(out, want) {
			t.Errorf("anna enters %s: %s, want %q", task, out, want)
		}
	}

	answers := func(task, status string) {
		t.Helper()
		harness.Eventually(t, time.Minute, task+" gets "+status, func() error {
			out := call(task, "GET", "/services")
			if strings.HasPrefix(out, "200") && !strings.Contains(out, "shop_proxy") {
				t.Errorf("an incomplete list: %s", out)
			}
			return harness.Contains(out[:min(len(out), 300)], status)
		})
	}
	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", "w1")
	answers("proxy", "200 [")
	answers("ci", "200 [")
	s.Dev(t, "kill", "m1")
	answers("proxy", "503 {")
	s.Dev(t, "start", "m1")
	answers("proxy", "200 [")
	answers("monitor", "200 [")

	// A narrower label applies to a task that keeps running, and ends its open requests.
	events := exec.CommandContext(t.Context(), "docker", "-H", "unix://"+s.Node(t, "w1").Socket,
		"exec", containers["proxy"], "/bin/testapp", "api", "GET", "/events")
	stream, err := events.StdoutPipe()
	if err := errors.Join(err, events.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, "m1", "service", "update", "--detach", "--label-rm", "skep.api.stacks", "--update-order", "start-first",
		"--constraint-add", "node.labels.missing==true", "shop_proxy")
	late := time.AfterFunc(20*time.Second, func() { _ = events.Process.Kill() })
	_ = events.Wait()
	if !late.Stop() { // it fails, because its response is cut off
		t.Error("the event stream stays open")
	}
	if out := call("proxy", "GET", "/services"); !strings.Contains(out, "shop_ci") || strings.Contains(out, "blog_web") {
		t.Errorf("with the narrower label: %.400s", out)
	}

	// Removing the label replaces the task with one that has no socket.
	s.Docker(t, "m1", "service", "update", "--detach", "--label-rm", "skep.api", "shop_ci")
	harness.Eventually(t, time.Minute, "the socket is gone", func() error {
		containers["ci"] = s.Docker(t, "w1", "ps", "-q", "--filter", "name=shop_ci")
		if containers["ci"] == "" {
			return errors.New("no task runs")
		}
		return harness.Contains(call("ci", "GET", "/_ping"), "no such file")
	})
}

// lineHas reports whether one line of a text contains all parts.
func lineHas(text string, parts ...string) bool {
	for line := range strings.Lines(text) {
		found := 0
		for _, part := range parts {
			if strings.Contains(line, part) {
				found++
			}
		}
		if found == len(parts) {
			return true
		}
	}
	return false
}
