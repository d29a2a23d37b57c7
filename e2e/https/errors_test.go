package https

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const failingStack = `
services:
  web:
    image: IMAGE
    command: [site]
    environment: {BROKEN: "$BROKEN"}
    deploy:
      update_config: {failure_action: $ACTION, monitor: 8s}
      rollback_config: {monitor: 1s}
      labels: {skep.https: shop.test $LABELS}
`

// TestFailingRoute releases a version that responds with 500, while a client sends requests through one router.
func TestFailingRoute(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "shop", ""), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}
	write := func(broken, action, labels string) {
		w.Write(t, "compose.yaml", strings.NewReplacer("IMAGE", testimage.V1, "$BROKEN", broken, "$ACTION", action, "$LABELS", labels).Replace(failingStack))
	}
	fails := func(command string, want ...string) {
		t.Helper()
		out, err := w.Skep(t, "", strings.Fields(command)...)
		if err == nil || slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) {
			t.Fatalf("skep %s: %v, want a failure with %q\n%s", command, err, want, out)
		}
	}
	w.Must(t, "", "https grant shop.test --stack shop")
	write("", "rollback", "")
	w.Must(t, "", harness.DeployAndWait)
	w.want(t, "w1", "https://shop.test/", "200")
	defer w.visit(t, "https://shop.test/")()
	w.Must(t, "", "status --check")

	t.Log("an automatic rollback")
	write("1", "rollback", "")
	fails(harness.DeployAndWait, "rolled back", "the route shop.test fails on the new tasks")
	w.want(t, "w1", "https://shop.test/", "200")
	w.WantProblem(t, "m1", time.Minute)

	t.Log("a pause, while the leader and the router's daemon restart")
	w.label(t, "shop_web", "--env-add", "BROKEN=2", "--update-failure-action", "pause")
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{leader, "w1"} {
		s.Dev(t, "kill", node)
		s.Dev(t, "start", node)
	}
	w.WantProblem(t, "m1", 2*time.Minute, "shop_web", "is paused", "fails on the new tasks")
	w.WantProblem(t, "m1", time.Minute, "shop_web", "https://shop.test mostly fails")
	w.Must(t, "", "status", "mostly fails")
	w.Must(t, "", "explain shop_web", "mostly fails")
	fails("status --check", "mostly fails")
	fails("explain https://shop.test", "mostly fails")
	w.Must(t, "", "https ls", "(failing)")
	if _, err := w.Skep(t, "", "resume", "shop_web"); err != nil {
		t.Logf("resume: %v", err) // it may see the next pause
	}
	w.WantProblem(t, "m1", time.Minute, "shop_web", "is paused", "fails on the new tasks")
	for stack, sees := range map[string]bool{"shop": true, "blog": false} {
		if out := w.statusOfViewer(t, stack); strings.Contains(out, "shop.test") != sees {
			t.Errorf("a viewer of the stack %s reads:\n%s", stack, out)
		}
	}

	t.Log("a service that opts out")
	write("", "rollback", "")
	w.Must(t, "", harness.DeployAndWait)
	w.WantProblem(t, "m1", time.Minute)
	write("3", "rollback", ", skep.https.on-errors: report")
	w.Must(t, "", harness.DeployAndWait)
	w.WantProblem(t, "m1", time.Minute, "https://shop.test mostly fails")
	w.Must(t, "", "status", "skep rollback shop_web")
	w.label(t, "shop_web", "--label-add", "skep.https.on-errors=ignore")
	w.WantProblem(t, "m1", time.Minute)
}

// statusOfViewer returns what skep status prints for a user who may see one stack.
func (w wiki) statusOfViewer(t *testing.T, stack string) string {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "context")
	w.Must(t, "", "user add "+stack+"-viewer --role viewer --stack "+stack+" -o "+file)
	harness.Run(t, "docker", "--config", dir, "context", "import", "viewer", file)
	return harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", w.Name, "w1", "--", "env", "-u", "DOCKER_HOST",
		"NO_PROXY=*", "DOCKER_CONFIG="+dir, "DOCKER_CONTEXT=viewer", harness.SkepBinary(t), "status")
}

// TestFailingRouteIsMonitored releases a version that responds with 500, with the default monitor period.
func TestFailingRouteIsMonitored(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "shop", ""), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}
	write := func(broken, labels string) {
		w.Write(t, "compose.yaml", strings.NewReplacer("IMAGE", testimage.V1, "$BROKEN", broken, "$LABELS", labels,
			"$ACTION, monitor: 8s}", "rollback, order: start-first}\n      replicas: 3").Replace(failingStack))
	}
	w.Must(t, "", "https grant shop.test --stack shop")
	write("", "")
	w.Must(t, "", harness.DeployAndWait)
	w.want(t, "w1", "https://shop.test/", "200")
	defer w.visit(t, "https://shop.test/")()

	t.Log("blue/green, whose new tasks get requests only after the promotion")
	write("1", ", skep.canary: all")
	w.Must(t, "", harness.DeployAndWait)
	if out, err := w.Skep(t, "", "promote", "shop_web"); err == nil || !strings.Contains(out, "fails on the new tasks") {
		t.Fatalf("skep promote: %v\n%s", err, out)
	}
	write("", "")
	w.Must(t, "", harness.DeployAndWait)

	t.Log("the leader dies as the first new task starts")
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	other := map[bool]string{true: "m2", false: "m1"}[leader == "m1"]
	s.Docker(t, other, "service", "update", "--detach", "--env-add", "BROKEN=2", "shop_web")
	time.Sleep(300 * time.Millisecond)
	s.Dev(t, "kill", leader)
	harness.Eventually(t, 2*time.Minute, "the update has a verdict", func() error {
		out, err := s.TryDocker(t, 10*time.Second, other, "service", "inspect", "--format", "{{.UpdateStatus.Message}}", "shop_web")
		if err == nil && strings.TrimSpace(out) == "update completed" {
			t.Fatal("the update has succeeded")
		}
		return harness.Contains(out, "fails on the new tasks")
	})
	w.WantProblem(t, other, time.Minute, leader, "is down")
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, other).Socket, "nodes", "rm", "--yes", leader)
	if nodes := s.Docker(t, other, "node", "ls", "--format", "{{.Hostname}}"); strings.Contains(nodes, leader) {
		t.Errorf("the former leader was not removed:\n%s", nodes)
	}
}
