package cluster

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestClonedNode boots a copy of a node's data root beside the original.
func TestClonedNode(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 2)
	s.LoadImages(t)
	s.Dev(t, "kill", "w2", "--containers")
	s.Docker(t, "m1", "node", "rm", "--force", "w2")
	dataOf := func(node string) string { return filepath.Join(filepath.Dir(s.Node(t, node).Socket), "data") }
	clone := func(node string) {
		s.Dev(t, "kill", node, "--containers")
		harness.Run(t, "sh", "-ec", `rm -rf --one-file-system "$1"; cp -a "$0" "$1"`, dataOf(node), dataOf("w2"))
		s.Dev(t, "start", node)
		s.WantReady(t, "m1", node)
	}
	wantReported := func(node string) {
		s.WantProblem(t, "m1", time.Minute, "two hosts", s.Node(t, node).Addr+" runs its tasks", s.Node(t, "w2").Addr+" is refused")
	}

	clone("w1")
	s.CreateService(t, "m1", "db", []string{"--constraint", "node.role==worker", "--mount", "source=data,target=/data"})
	task := s.WantRunning(t, "m1", "db", 1, time.Minute)[0].ID
	s.Dev(t, "start", "w2")
	wantReported("w1")

	// Neither a restart of the original nor a new leader gives the copy a chance.
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", leader)
	s.Dev(t, "start", "w1")
	s.WantManagers(t, 3, s.ByRole("manager"))
	s.WantReady(t, "m1", "w1")
	wantReported("w1")
	if now, copied := s.WantRunning(t, "m1", "db", 1, time.Minute)[0].ID, s.Docker(t, "w2", "ps", "-aq"); now != task || copied != "" {
		t.Errorf("task %s became %s, and the copy has the containers %q", task, now, copied)
	}

	// The advised restart makes the refused host the node.
	s.Dev(t, "kill", "w1", "--containers")
	s.Dev(t, "kill", "w2")
	s.Dev(t, "start", "w2")
	harness.Eventually(t, time.Minute, "the copy has the session", func() error {
		return harness.Contains(s.Docker(t, "m1", "node", "inspect", "--format", "{{.Status.Addr}}", s.Docker(t, "w2", "info", "-f", "{{.Swarm.NodeID}}")),
			s.Node(t, "w2").Addr)
	})

	s.Dev(t, "kill", "w2", "--containers")
	clone("m3")
	s.WantManagers(t, 3, s.ByRole("manager"))
	s.Dev(t, "start", "w2")
	wantReported("m3")
}
