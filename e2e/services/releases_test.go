package services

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

const releasedStack = `name: shop
services:
  migrate:
    image: %[1]s
    entrypoint: [sh, -c, "exit %[2]d"]
    environment: {RELEASE: "%[3]s"}
    deploy: {mode: replicated-job, restart_policy: {condition: on-failure, max_attempts: 1, delay: 100ms}}
  web:
    image: %[1]s
    entrypoint: [sh, -c, "%[4]s"]
    environment: {RELEASE: "%[3]s"}
    stop_grace_period: 100ms
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 2s, failure_action: rollback}, rollback_config: {monitor: 100ms}}
`

// TestReleases deploys good, repeated and broken releases of a stack with a migration.
func TestReleases(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	skep := func(args ...string) (string, error) {
		return harness.Try(t, 2*time.Minute, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, "m1").Socket}, args...)...)
	}
	deploy := func(release string, exit int, web string, succeeds bool, want ...string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, fmt.Appendf(nil, releasedStack, testimage.V1, exit, release, web), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := skep("deploy", "--wait", "--resolve-image=never", file)
		if (err == nil) != succeeds {
			t.Fatalf("release %s: %v\n%s", release, err, out)
		}
		for _, part := range want {
			if !strings.Contains(out, part) {
				t.Errorf("release %s: no %q in\n%s", release, part, out)
			}
		}
	}
	const serve = "sleep 999"
	deploy("1", 0, serve, true)
	deploy("2", 0, serve, true, "shop_migrate: 1/1 complete")
	deploy("2", 0, serve, true, "unchanged service shop_migrate", "unchanged service shop_web")
	if runs := s.Docker(t, "m1", "service", "inspect", "-f", "{{.JobStatus.JobIteration.Index}}", "shop_migrate"); runs != "1" {
		t.Errorf("the job is at iteration %s", runs)
	}
	deploy("3", 3, serve, false, "exit (3)")
	deploy("3", 3, serve, false, "exit (3)", "skep restart shop_migrate")
	deploy("4", 0, "exit 4", false, "was rolled back", "exit (4)")
	for _, target := range []string{"shop", "shop_web"} {
		out, err := skep("history", target)
		if rows := strings.Split(out, "\n"); err != nil || !strings.Contains(rows[1], " * ") || !strings.Contains(rows[1], "automatic rollback") {
			t.Errorf("history of %s: %v\n%s", target, err, out)
		}
	}
	deploy("2", 0, serve, true, "unchanged service shop_web")
	if out, err := skep("rollback", "shop_web"); err != nil || s.ExecInTask(t, "m1", "shop_web", "sh", "-c", "echo $RELEASE") != "1" {
		t.Errorf("rollback: %v\n%s", err, out)
	}
}

// TestRollbackFindsItsImage checks that the images of old revisions survive a prune and are copied to the node that
// needs them. A rollback to an image that is gone is rejected.
func TestRollbackFindsItsImage(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.Docker(t, "m1", "load", "-i", harness.Images(t))
	skep := func(args ...string) (string, error) {
		return harness.Try(t, 2*time.Minute, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, "m1").Socket}, args...)...)
	}
	s.Docker(t, "m1", "create", "--name", "made", testimage.V1)
	for i := 1; i <= 4; i++ {
		image := fmt.Sprint("skep.test/release:", i)
		s.Docker(t, "m1", "commit", "--change", fmt.Sprint("LABEL ref=release", i), "made", image)
		if i == 1 {
			s.Docker(t, "m1", "service", "create", "-d", "--name", "web", "--replicas", "0", "--constraint", "node.role==worker", image, "serve")
		} else {
			s.Docker(t, "m1", "service", "update", "-d", "--image", image, "web")
		}
	}
	s.Docker(t, "m1", "image", "prune", "-af")
	if out, err := skep("rollback", "web", "1"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s.Docker(t, "m1", "service", "scale", "-d", "web=1")
	s.WantRunning(t, "m1", "web", 1, time.Minute)

	harness.Eventually(t, time.Minute, "the second copy, after which no transfer is under way", func() error {
		return harness.Contains(strings.Join(s.NodesWithImage(t, "release2"), " "), "w1")
	})
	for _, node := range s.NodesWithImage(t, "release2") {
		s.Docker(t, node, "rmi", "-f", strings.Fields(s.Docker(t, node, "images", "-q", "--filter", "label=ref=release2"))[0])
	}
	for _, args := range [][]string{{"rollback", "web", "2", "--plan"}, {"rollback", "web", "2"}} {
		if out, err := skep(args...); err == nil || !strings.Contains(out, "is on no reachable node") {
			t.Errorf("%v: %v\n%s", args, err, out)
		}
	}
	s.WantRunning(t, "m1", "web", 1, 5*time.Second)
}
