package services

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

func testNodesJoined(t *testing.T, s *harness.Swarm, m string) {
	harness.Eventually(t, 30*time.Second, "five ready nodes", func() error {
		out := s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.Availability}}")
		if n := strings.Count(out, " Ready Active"); n != 5 {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	info := s.Docker(t, m, "info", "--format", "{{.Swarm.Managers}} {{.Swarm.Nodes}} {{.Swarm.LocalNodeState}}")
	if info != "3 5 active" {
		t.Errorf("docker info printed %q, want 3 managers, 5 nodes, active", info)
	}
	for _, n := range s.Nodes { // the main thread determines the namespace that /proc shows for the daemon
		is, err := os.Stat(harness.NetNS(n.PID))
		if err != nil {
			t.Fatal(err)
		}
		own, err := os.Stat("/run/netns/skep-" + s.Name + "-" + n.Name)
		if err != nil {
			t.Fatal(err)
		}
		if !os.SameFile(is, own) {
			t.Errorf("the main thread of the daemon of %s is in another network namespace", n.Name)
		}
	}
}

func testWorkerRefuses(t *testing.T, s *harness.Swarm, _ string) {
	out, err := s.TryDocker(t, 20*time.Second, s.ByRole("worker")[0], "service", "ls")
	if err == nil || !strings.Contains(out, "Worker nodes can't be used to view or modify cluster state") {
		t.Errorf("a worker answered service ls with %q, %v", out, err)
	}
}

func testDrain(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	w := s.ByRole("worker")[0]
	s.Docker(t, m, "node", "update", "--availability", "drain", w)
	defer s.Docker(t, m, "node", "update", "--availability", "active", w)
	harness.Eventually(t, 60*time.Second, "nothing runs on the drained node", func() error {
		up, err := s.Running(t, m, "web")
		if err != nil || len(up) != 5 {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		for _, one := range up {
			if one.Node == w {
				return fmt.Errorf("%s is still there", one.Name)
			}
		}
		if left := s.Docker(t, w, "ps", "-q"); left != "" {
			return fmt.Errorf("containers left: %s", left)
		}
		return nil
	})
}

// testDaemonKilled kills the daemon alone: its tasks must not notice.
func testDaemonKilled(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")[1]
	s.Docker(t, m, "service", "create", "--name", "steady", "--constraint", "node.hostname=="+w, testimage.V1, "log")
	defer s.Docker(t, m, "service", "rm", "steady")
	before := s.WantRunning(t, m, "steady", 1, 30*time.Second)[0]
	container := s.Docker(t, w, "ps", "-q", "--no-trunc", "--filter", "name=steady")
	started := s.Docker(t, w, "inspect", "--format", "{{.State.Pid}} {{.State.StartedAt}}", container)
	s.Dev(t, "kill", w)
	time.Sleep(500 * time.Millisecond) // well within the managers' heartbeat timeout, even on a busy host
	s.Dev(t, "start", w)
	harness.Eventually(t, 30*time.Second, "the daemon is back with its container", func() error {
		out, err := s.TryDocker(t, 10*time.Second, w, "inspect", "--format", "{{.State.Pid}} {{.State.StartedAt}}", container)
		if err != nil || strings.TrimSpace(out) != started {
			return fmt.Errorf("want %q, %w", started, harness.Unexpected(out, err))
		}
		return nil
	})
	harness.Eventually(t, 30*time.Second, "the same task runs", func() error {
		up, err := s.Running(t, m, "steady")
		if err != nil || len(up) != 1 || up[0].ID != before.ID {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		return nil
	})
	lines := func() int { return strings.Count(s.Docker(t, w, "logs", container), "\n") }
	n := lines()
	harness.Eventually(t, 10*time.Second, "the log continues", func() error {
		if lines() > n {
			return nil
		}
		return errors.New("no new line")
	})
}

func testWorkerLost(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")[0]
	ensureWeb(t, s, m)
	s.Docker(t, m, "service", "scale", "--detach", "web=10")
	s.WantRunning(t, m, "web", 10, 60*time.Second)
	begin := time.Now()
	s.Dev(t, "kill", w, "--containers")
	harness.Eventually(t, 40*time.Second, "ten tasks run elsewhere", func() error {
		up, err := s.Running(t, m, "web")
		if err != nil || len(up) != 10 {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		for _, one := range up {
			if one.Node == w {
				return fmt.Errorf("%s is said to run on the lost node", one.Name)
			}
		}
		return nil
	})
	t.Logf("replaced after %s", time.Since(begin).Round(100*time.Millisecond))
	s.Dev(t, "start", w)
	s.WantReady(t, m, w)
	s.Docker(t, m, "service", "scale", "--detach", "web=5")
	s.WantRunning(t, m, "web", 5, 60*time.Second)
}

func testCutAndHeal(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	w := s.ByRole("worker")[1]
	s.Dev(t, "cut", w)
	harness.Eventually(t, 40*time.Second, "the cut node is down and its tasks run elsewhere", func() error {
		up, err := s.Running(t, m, "web")
		if err != nil || len(up) != 5 || slices.ContainsFunc(up, func(o harness.Task) bool { return o.Node == w }) {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		return nil
	})
	s.Dev(t, "heal", w)
	s.WantReady(t, m, w)
	harness.Eventually(t, 60*time.Second, "the healed node runs only its desired tasks", func() error {
		up, err := s.Running(t, m, "web")
		if err != nil {
			return err
		}
		here := 0
		for _, one := range up {
			if one.Node == w {
				here++
			}
		}
		if n := len(strings.Fields(s.Docker(t, w, "ps", "-q", "--filter", `name=web\.`))); n != here || len(up) != 5 {
			return fmt.Errorf("%d containers, %d tasks here, %d in all", n, here, len(up))
		}
		return nil
	})
}

func testLeaderKilled(t *testing.T, s *harness.Swarm, m string) {
	old, err := s.Leader(t, m)
	if err != nil {
		t.Fatal(err)
	}
	before := ensureWeb(t, s, m)
	var other string
	for _, name := range s.ByRole("manager") {
		if name != old {
			other = name
		}
	}
	begin := time.Now()
	s.Dev(t, "kill", old)
	harness.Eventually(t, 20*time.Second, "another manager accepts a write", func() error {
		_, err := s.TryDocker(t, 10*time.Second, other, "service", "update",
			"--detach", "--label-add", fmt.Sprintf("t=%d", time.Now().UnixNano()), "web")
		return err
	})
	t.Logf("a write was accepted after %s", time.Since(begin).Round(10*time.Millisecond))
	s.Dev(t, "start", old)
	s.WantReady(t, other, old)
	harness.Eventually(t, 30*time.Second, "no task was affected", func() error {
		after, err := s.Running(t, other, "web")
		if err != nil || len(after) != 5 {
			return harness.Unexpected(fmt.Sprint(after), err)
		}
		for _, one := range before {
			if !slices.ContainsFunc(after, func(a harness.Task) bool { return a.ID == one.ID }) {
				return fmt.Errorf("task %s was replaced", one.Name)
			}
		}
		return nil
	})
}

func testPromoteDemote(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")[0]
	s.DockerAfterElection(t, m, "node", "promote", w)
	harness.Eventually(t, 60*time.Second, w+" serves as a manager", func() error {
		out, err := s.TryDocker(t, 10*time.Second, w, "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
		if err != nil || !strings.Contains(out, w+" Reachable") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	s.DockerAfterElection(t, m, "node", "demote", w)
	harness.Eventually(t, 60*time.Second, w+" is a worker again", func() error {
		out, err := s.TryDocker(t, 10*time.Second, w, "info", "--format", "{{.Swarm.ControlAvailable}} {{.Swarm.LocalNodeState}}")
		if err != nil || strings.TrimSpace(out) != "false active" {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	s.WantReady(t, m, w)
}

func testQuorumLost(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	others := slices.DeleteFunc(s.ByRole("manager"), func(n string) bool { return n == m })
	for _, n := range others {
		s.Dev(t, "kill", n)
	}
	harness.Eventually(t, 60*time.Second, "writes are refused clearly", func() error {
		_, err := s.TryDocker(t, 40*time.Second, m, "service", "create", "--detach", "--name", "late", testimage.V1)
		if err == nil {
			t.Fatal("a write was accepted without a quorum")
		}
		if !strings.Contains(err.Error(), "The swarm does not have a leader") {
			return err
		}
		return nil
	})
	if out, err := s.TryDocker(t, 20*time.Second, m, "info", "--format", "{{.Swarm.Error}}"); err != nil ||
		!strings.Contains(out, "does not have a leader") {
		t.Errorf("docker info without quorum: %q, %v", out, err)
	}
	if out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket,
		"status"); !strings.Contains(out, "quorum") && !strings.Contains(out, "leader") {
		t.Errorf("skep status without quorum: %q, %v", out, err)
	}
	s.Dev(t, "start", others[0])
	harness.Eventually(t, 60*time.Second, "the swarm recovers with two of three", func() error {
		_, err := s.TryDocker(t, 20*time.Second, m, "service", "update", "--detach", "--label-add", "recovered=yes", "web")
		return err
	})
	s.Dev(t, "start", others[1])
	s.WantReady(t, m, others[1])
	s.WantRunning(t, m, "web", 5, 60*time.Second)
}

func testLeaveAndRemove(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	w := s.ByRole("worker")[1]
	s.WantReady(t, m, w)
	if out, err := s.TryDocker(t, 20*time.Second, m, "node", "rm", w); err == nil {
		t.Errorf("a ready node was removed without force: %s", out)
	}
	s.Docker(t, w, "swarm", "leave")
	if out := s.Docker(t, w, "info", "--format", "{{.Swarm.LocalNodeState}}"); out != "inactive" {
		t.Errorf("after leave the node is %s", out)
	}
	if left := s.Docker(t, w, "ps", "-aq"); left != "" {
		t.Errorf("after leave containers remain: %s", left)
	}
	harness.Eventually(t, 60*time.Second, "the node that left is down", func() error {
		out := s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}} {{.Status}}")
		if !strings.Contains(out, w+" Down") {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	s.Docker(t, m, "node", "rm", w)
	s.WantRunning(t, m, "web", 5, 60*time.Second)
	token := s.Docker(t, m, "swarm", "join-token", "-q", "worker")
	s.Docker(t, w, "swarm", "join", "--token", token, s.Node(t, m).Addr+":2377")
	s.WantReady(t, m, w)
	s.Docker(t, m, "service", "rm", "web")
	harness.Eventually(t, 60*time.Second, "everything of the service is gone", func() error {
		for _, n := range s.Nodes {
			if left := s.Docker(t, n.Name, "ps", "-a", "--no-trunc", "--filter", `name=web\.`, "--format", "{{.Names}} {{.Status}}"); left != "" {
				return fmt.Errorf("%s has %s", n.Name, left)
			}
		}
		return nil
	})
}
