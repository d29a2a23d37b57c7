package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestManagers grows a swarm from one manager to seven and back to one, by promotion, joining, demotion, leaving and
// removal, while a service keeps running.
func TestManagers(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 6)
	s.LoadImages(t)
	m := s.ByRole("manager")[0]
	workers := s.ByRole("worker")
	s.WantRefused(t, m, "attempting to demote the last manager of the swarm", "node", "demote", m)
	s.WantRefused(t, m, "Removing the last manager erases all current state", "swarm", "leave")
	s.Docker(t, m, "service", "create", "--name", "steady", "--replicas", "3", "--constraint", "node.hostname=="+workers[2],
		"--update-monitor", "1s", testimage.V1)
	before := s.WantRunning(t, m, "steady", 3, 30*time.Second)
	for i, w := range workers {
		if i%2 == 0 {
			s.Docker(t, m, "node", "promote", w)
		} else {
			rejoin(t, s, m, w, "manager")
		}
		s.WantManagers(t, i+2, append([]string{m}, workers[:i+1]...))
	}
	s.WantRefused(t, m, "is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
		"node", "rm", "--force", s.NodeID(t, m, workers[0]))
	s.WantRefused(t, workers[1], "participating as a manager", "swarm", "leave")
	// Any of the seven writes and reads.
	for i, w := range workers {
		s.Docker(t, w, "service", "update", "--detach", "--label-add", fmt.Sprintf("w%d=yes", i), "steady")
	}
	if labels := s.Docker(t, m, "service", "inspect", "--format", "{{len .Spec.Labels}}", "steady"); labels != "6" {
		t.Errorf("the service has %s labels, want one from each manager", labels)
	}
	// Three of seven are lost, and writes continue.
	lost := workers[3:]
	for _, w := range lost {
		s.Dev(t, "kill", w, "--containers")
	}
	harness.Eventually(t, 30*time.Second, "the other four accept writes", func() error {
		_, err := s.TryDocker(t, 20*time.Second, m, "service", "update", "--detach", "--label-add", "four=yes", "steady")
		return err
	})
	wantStatus(t, s, m, "Unreachable", lost)
	s.WantRefused(t, m, "can't remove member from the raft: this would result in a loss of quorum", "node", "demote", workers[0])
	for _, w := range lost {
		s.DockerAfterElection(t, m, "node", "demote", w)
	}
	s.WantManagers(t, 4, append([]string{m}, workers[:3]...))
	for _, w := range lost {
		harness.Eventually(t, 40*time.Second, w+" is down and can be removed", func() error {
			_, err := s.TryDocker(t, 20*time.Second, m, "node", "rm", w)
			return err
		})
	}
	// The first manager, leader or not, is removed like the others; the last one stays.
	for i, gone := range []string{m, workers[0], workers[1]} {
		last := workers[2]
		s.DockerAfterElection(t, last, "node", "demote", gone)
		s.WantManagers(t, 3-i, append([]string{m}, workers[:3]...)[i+1:])
		s.WantWorker(t, gone)
		s.Docker(t, gone, "swarm", "leave")
		harness.Eventually(t, 40*time.Second, gone+" is down and can be removed", func() error {
			_, err := s.TryDocker(t, 20*time.Second, last, "node", "rm", gone)
			return err
		})
	}
	if out := s.Docker(t, workers[2], "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"); out != workers[2]+" Leader" {
		t.Errorf("the last node sees %q", out)
	}
	for _, one := range s.WantRunning(t, workers[2], "steady", 3, 10*time.Second) {
		if !slices.ContainsFunc(before, func(b harness.Task) bool { return b.ID == one.ID }) {
			t.Errorf("task %s is new: its node only changed its role", one.Name)
		}
	}
}

// rejoin lets a worker leave and join again with another role's token.
func rejoin(t *testing.T, s *harness.Swarm, m, w, role string) {
	t.Helper()
	old := s.NodeID(t, m, w)
	s.Docker(t, w, "swarm", "leave")
	harness.Eventually(t, 40*time.Second, w+" is down and can be removed", func() error {
		_, err := s.TryDocker(t, 20*time.Second, m, "node", "rm", old)
		return err
	})
	s.Docker(t, w, "swarm", "join", "--token", s.Docker(t, m, "swarm", "join-token", "-q", role), s.Node(t, m).Addr+":2377")
}

// wantStatus waits until exactly the nodes named have a manager status.
func wantStatus(t *testing.T, s *harness.Swarm, m, status string, names []string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, fmt.Sprintf("%v are %s", names, status), func() error {
		out := s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
		var have []string
		for line := range strings.Lines(out) {
			if host, ok := strings.CutSuffix(strings.TrimSpace(line), " "+status); ok {
				have = append(have, host)
			}
		}
		slices.Sort(have)
		if !slices.Equal(have, names) {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
}
