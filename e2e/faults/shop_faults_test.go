package faults

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// outage disconnects the database's node for a duration.
func (s *shopSwarm) outage(t *testing.T, length time.Duration) {
	t.Helper()
	s.Dev(t, "cut", shopDBNode)
	time.Sleep(length)
	s.Dev(t, "heal", shopDBNode)
}

// longOutage outlasts the minute after which a task without skep.stay would start on an empty volume.
func (s *shopSwarm) longOutage(t *testing.T) {
	begin := time.Now()
	s.outage(t, 70*time.Second)
	if s.client.checksDuringOutages(begin) == 0 {
		t.Error("status gave no verdict while the client failed")
	}
	for _, m := range s.ByRole("manager") {
		if out := s.Docker(t, m, "volume", "ls", "-q", "--filter", "name=shop_data"); out != "" {
			t.Errorf("%s has a second volume: %s", m, out)
		}
	}
}

// killDaemon leaves the database's node without a daemon until the managers have declared it down.
func (s *shopSwarm) killDaemon(t *testing.T) {
	s.Dev(t, "kill", shopDBNode)
	s.waitUntilDown(t, shopDBNode)
	s.Dev(t, "start", shopDBNode)
}

func (s *shopSwarm) waitUntilDown(t *testing.T, node string) {
	t.Helper()
	harness.Eventually(t, shopTimeout, node+" is down", func() error {
		out, err := s.TryDocker(t, 20*time.Second, s.client.node().Name, "node", "inspect", "--format", "{{.Status.State}}", node)
		if err != nil {
			return err
		}
		return harness.Contains(out, "down")
	})
}

// roles returns the leader and the followers.
func (s *shopSwarm) roles(t *testing.T) (leader string, followers []string) {
	t.Helper()
	harness.Eventually(t, shopTimeout, "there is a leader", func() error {
		var err error
		leader, err = s.Leader(t, s.client.node().Name)
		return err
	})
	return leader, slices.DeleteFunc(s.ByRole("manager"), func(m string) bool { return m == leader })
}

// connectedManagers returns the managers that the database's node has a connection to.
func (s *shopSwarm) connectedManagers(t *testing.T) []string {
	t.Helper()
	connections := harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, shopDBNode, "--", "ss",
		"-Htn", "state", "established")
	return slices.DeleteFunc(s.ByRole("manager"), func(m string) bool { return !strings.Contains(connections, s.Node(t, m).Addr+":2377") })
}

// connectThroughFollower restarts the daemon of the database's node until it chooses a follower, and returns that one.
func (s *shopSwarm) connectThroughFollower(t *testing.T) (follower string) {
	t.Helper()
	harness.Eventually(t, shopTimeout, shopDBNode+" is connected to a follower only", func() error {
		s.settle(t)
		_, followers := s.roles(t)
		managers := s.connectedManagers(t)
		if len(managers) == 1 && slices.Contains(followers, managers[0]) {
			follower = managers[0]
			return nil
		}
		s.Dev(t, "kill", shopDBNode)
		s.Dev(t, "start", shopDBNode)
		return fmt.Errorf("it is connected to %v", managers)
	})
	return follower
}

// loseFollower disconnects the follower through which the database's node reaches the leader. That node must stay up.
func (s *shopSwarm) loseFollower(t *testing.T) {
	lost := s.connectThroughFollower(t)
	leader, _ := s.roles(t)
	s.client.use(s.Node(t, leader))
	s.Dev(t, "cut", lost)
	var over time.Time // when the follower was down and the worker had another manager
	harness.Eventually(t, shopTimeout, lost+" is down and "+shopDBNode+" uses another manager", func() error {
		states := strings.Fields(s.Docker(t, leader, "node", "inspect", "--format", "{{.Status.State}}", shopDBNode, lost))
		if states[0] == "down" {
			t.Fatalf("%s is down because %s is lost", shopDBNode, lost)
		}
		managers := s.connectedManagers(t)
		if states[1] != "down" || !slices.ContainsFunc(managers, func(m string) bool { return m != lost }) {
			over = time.Time{}
		} else if over.IsZero() {
			over = time.Now()
		}
		if over.IsZero() || time.Since(over) < 3*time.Second {
			return fmt.Errorf("%s is %s, and %s is connected to %v", lost, states[1], shopDBNode, managers)
		}
		return nil
	})
	s.Dev(t, "heal", lost)
}

func (s *shopSwarm) changeLeader(t *testing.T) {
	leader, followers := s.roles(t)
	s.client.use(s.Node(t, followers[0]))
	s.Dev(t, "kill", leader)
	harness.Eventually(t, shopTimeout, "another manager leads", func() error {
		now, err := s.Leader(t, followers[0])
		if now == leader {
			return fmt.Errorf("%s still leads", leader)
		}
		return err
	})
	s.Dev(t, "start", leader)
}

// rebootDatabase reboots the database's node. PostgreSQL must have had time to shut down.
func (s *shopSwarm) rebootDatabase(t *testing.T) {
	shutDownNode(t, s.Swarm, shopDBNode)
	s.Dev(t, "start", shopDBNode)
	s.settle(t)
	id := s.Docker(t, shopDBNode, "ps", "-q", "--filter", "label=com.docker.swarm.service.name=shop_db")
	out, err := exec.CommandContext(t.Context(), "docker", "-H", "unix://"+s.Node(t, shopDBNode).Socket, "logs", id).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "database system was shut down at") {
		t.Errorf("PostgreSQL did not start from a clean shutdown: %v\n%s", err, out)
	}
}

// shutDownNode shuts a node down gracefully: SIGUSR1 makes its daemon stop the containers, as on host shutdown.
func shutDownNode(t *testing.T, s *harness.Swarm, node string) {
	t.Helper()
	s.Refresh(t)
	pid := s.Node(t, node).PID
	if pid <= 0 {
		t.Fatalf("%s has no daemon", node)
	}
	if err := unix.Kill(pid, unix.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 3*time.Minute, "the daemon of "+node+" exits", func() error {
		if unix.Kill(pid, 0) == nil {
			return errors.New("it runs")
		}
		return nil
	})
	s.Dev(t, "kill", node, "--containers")
}
