package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestUnreachableNodes makes nodes temporarily unreachable in ways that managers cannot distinguish, and stops one
// daemon gracefully. Each node keeps its containers, and no replacements remain.
func TestUnreachableNodes(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 3)
	s.LoadImages(t)
	const tasks = 6
	s.Docker(t, "m1", "service", "create", "--detach", "--name", "web", "--replicas", fmt.Sprint(tasks), "--constraint", "node.role==worker",
		"--publish", "8080:80", testimage.V1, "serve", ":80")
	s.WantRunning(t, "m1", "web", tasks, time.Minute)
	containers := func() (string, error) {
		var all []string
		for _, w := range s.ByRole("worker") {
			out, err := s.TryDocker(t, 10*time.Second, w, "ps", "-q", "--no-trunc")
			if err != nil {
				return "", err
			}
			all = append(all, strings.Fields(out)...)
		}
		slices.Sort(all)
		return strings.Join(all, "\n"), nil
	}
	before, err := containers()
	if err != nil || before == "" {
		t.Fatalf("the containers of the workers: %q, %v", before, err)
	}
	settled := func(what string) {
		t.Helper()
		harness.Eventually(t, 90*time.Second, what+": the same containers run, and no others", func() error {
			now, err := containers()
			if err != nil {
				return err
			}
			if now != before {
				return fmt.Errorf("before\n%s\nnow\n%s", before, now)
			}
			return nil
		})
		s.WantRunning(t, "m1", "web", tasks, time.Minute)
	}
	status := func(node, want string) {
		t.Helper()
		harness.Eventually(t, time.Minute, node+" is "+want, func() error {
			if now := s.Docker(t, "m1", "node", "inspect", "--format", "{{.Status.State}}", node); now != want {
				return fmt.Errorf("it is %s", now)
			}
			return nil
		})
	}

	// Requests continue meanwhile: to containers whose daemon is down, to their replacements, and to the originals again.
	app, answers := harness.TestApp(t), make(chan string, 1)
	go func() {
		out, err := harness.Try(t, 2*time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "m1", "--", app, "load",
			"http://"+s.Node(t, "m1").Addr+":8080/", "30s", "200")
		if err != nil {
			out += err.Error()
		}
		answers <- out
	}()
	s.Dev(t, "kill", "w1")
	pid := s.Node(t, "w2").PID
	if err := unix.Kill(pid, unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	status("w2", "disconnected")
	status("w1", "down")
	s.Dev(t, "start", "w1")
	harness.Eventually(t, time.Minute, "the daemon of w2 has stopped", func() error {
		if unix.Kill(pid, 0) == nil {
			return errors.New("it runs")
		}
		return nil
	})
	status("w2", "disconnected")
	s.Dev(t, "start", "w2")
	settled("daemons killed and stopped")
	if got := <-answers; !strings.Contains(got, " requests, 0 failed") {
		t.Errorf("requests were lost: %s", got)
	}

	s.Dev(t, "cut", "w3")
	status("w3", "down")
	harness.Eventually(t, time.Minute, "its tasks are replaced", func() error {
		if out := s.Docker(t, "m1", "service", "ps", "-q", "web"); len(strings.Fields(out)) <= tasks {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	s.Dev(t, "heal", "w3")
	settled("cable pulled")
}
