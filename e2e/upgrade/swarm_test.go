package upgrade

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// swarm is a `skep dev` swarm that an earlier release has created.
type swarm struct {
	*harness.Swarm

	// old is the program of that release.
	old string
}

func newSwarm(t *testing.T, old string, managers, workers int) *swarm {
	t.Helper()
	harness.SkepBinary(t)
	return &swarm{Swarm: harness.NewSwarmOf(t, old, managers, workers), old: old}
}

// stop stops a node's daemon, as a package does. Its containers keep running.
func (s *swarm) stop(t *testing.T, node string) {
	t.Helper()
	s.Refresh(t)
	pid := s.Node(t, node).PID
	if pid <= 0 {
		t.Fatalf("the daemon of %s does not run", node)
	}
	err := unix.Kill(pid, unix.SIGTERM)
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, "the daemon of "+node+" stops", func() error {
		if unix.Kill(pid, 0) == nil {
			return errors.New("it runs")
		}
		return nil
	})
}

// restartWith stops the daemons of some nodes, and then starts another program on each.
func (s *swarm) restartWith(t *testing.T, program string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		s.stop(t, node)
	}
	for _, node := range nodes {
		harness.Run(t, program, "dev", "start", "--name", s.Name, node)
	}
	s.Refresh(t)
}

// upgradeTogether upgrades all nodes at once, and waits until they are ready.
func (s *swarm) upgradeTogether(t *testing.T) {
	t.Helper()
	nodes := slices.Concat(s.ByRole("manager"), s.ByRole("worker"))
	s.restartWith(t, harness.SkepBinary(t), nodes...)
	s.wantMigrated(t)
	for _, node := range nodes {
		s.WantReady(t, "m1", node)
	}
}

// wantMigrated waits until the swarm accepts a write that only a migrated swarm accepts, and that concerns no service.
func (s *swarm) wantMigrated(t *testing.T) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the swarm is migrated", func() error {
		_, err := s.Skep(t, "m1", "env", "set", "unused", "NAME=value")
		return err
	})
}

// withOldClient runs a command of the earlier release on m1, and returns its output.
func (s *swarm) withOldClient(t *testing.T, command string) string {
	t.Helper()
	return harness.Run(t, s.old, append([]string{"-H", "unix://" + s.Node(t, "m1").Socket}, strings.Fields(command)...)...)
}

// wantSkep runs a command on m1, which must succeed and print all texts.
func (s *swarm) wantSkep(t *testing.T, command string, texts ...string) {
	t.Helper()
	out, err := s.TrySkep(t, 3*time.Minute, "m1", strings.Fields(command)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("skep %s does not print %q:\n%s", command, text, out)
		}
	}
}

// lose powers a node off, and waits until the managers have noticed.
func (s *swarm) lose(t *testing.T, node string) {
	t.Helper()
	s.Dev(t, "kill", node, "--containers")
	harness.Eventually(t, 2*time.Minute, node+" is down", func() error {
		return harness.Contains(s.Docker(t, "m1", "node", "inspect", "--format", "{{.Status.State}}", node), "down")
	})
}
