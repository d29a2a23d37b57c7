package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestLogsOfRemovedTasks finds a line of a task that is gone, on a node that no longer runs its service.
func TestLogsOfRemovedTasks(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "swarm", "update", "--task-history-limit", "1", "--dispatcher-heartbeat", "2s")
	p := s.NewProject(t, "shop", "")
	release := func(number int, role string) {
		p.Write(t, "compose.yaml", fmt.Sprintf(`
services:
  web:
    image: %s
    entrypoint: [sh, -c, "echo error in release %d; exec testapp serve"]
    deploy: {placement: {constraints: [node.role==%s]}, update_config: {monitor: 1s}}
`, testimage.V1, number, role))
		p.Must(t, "", harness.DeployAndWait)
	}
	release(1, "worker")
	release(2, "manager")
	release(3, "manager")
	harness.Eventually(t, time.Minute, "the first task is gone", func() error {
		if left := s.Docker(t, "w1", "ps", "--all", "--quiet"); left != "" {
			return harness.Unexpected(left, nil)
		}
		return nil
	})
	const first, all = "shop_web.1@w1 | error in release 1\n", "error in release 1\nerror in release 2\nerror in release 3\n"
	want := func(command, want string) {
		t.Helper()
		if out, err := p.Skep(t, "", strings.Fields(command)...); err != nil || out != want {
			t.Errorf("skep %s: %v\n%s", command, err, out)
		}
	}
	want("logs --since 24h --grep release.1 shop_web", first)
	want("logs --since 24h --raw shop", all)
	shop := s.NewOperator(t, s.NewExternalHost(t), "shop")
	if out, err := shop.Skep("logs", "--grep", "release.1", "w1"); err != nil || !strings.Contains(out, "release 1") {
		t.Errorf("the operator's search: %v\n%s", err, out)
	}

	s.Dev(t, "kill", "w1")
	s.WantProblem(t, "m1", time.Minute, "w1", "down")
	want("logs --grep release.1 shop_web", "the logs of removed tasks were not searched on nodes that are down: w1\n")
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	s.WantReady(t, "m1", "w1")
	harness.Eventually(t, time.Minute, "the log has survived the restart", func() error {
		out, err := p.Skep(t, "", "logs", "--grep", "release.1", "shop_web")
		if err != nil || out != first {
			return harness.Unexpected(out, err)
		}
		return nil
	})

	// A service that reuses the name does not get the logs.
	p.Must(t, "", "rm shop")
	release(4, "worker")
	want("logs --since 24h --raw shop_web", "error in release 4\n")
	if out, err := shop.Skep("logs", "--grep", "release.1", "w1"); err != nil || out != "" {
		t.Errorf("the operator's search after the name was reused: %v\n%s", err, out)
	}
	want("logs --grep release.1 w1", first)

	s.Docker(t, "m1", "service", "create", "--detach", "--no-resolve-image", "--name", "chatty", "--log-driver", "json-file",
		"--log-opt", "max-size=1k", "--log-opt", "max-file=2", "--entrypoint", "sh", testimage.V1, "-c", "busybox seq 1000; exec testapp serve")
	harness.Eventually(t, time.Minute, "a search says that rotation has deleted lines", func() error {
		out, _ := p.Skep(t, "", "logs", "--grep", "^1$", "chatty")
		return harness.Contains(out, "the logs are complete from")
	})
}
