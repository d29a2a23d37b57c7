package storage

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// A server that was only cut off is removed, and its data is restored elsewhere. It then returns with newer data.
func TestRemovedNodeReturns(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 3, 1)
	s.createOn(t, "web", "pages", "index", "--constraint=node.hostname==w1")
	s.createOn(t, "db", "data", "orders", "--label=skep.backup="+yearly, "--constraint=node.hostname==m3")
	s.Docker(t, s.m, "service", "update", "-d", "--constraint-rm=node.hostname==m3", "db")
	s.must(t, "volume backup db", "succeeded")
	eventually := func(what string, check func() (string, bool)) {
		t.Helper()
		harness.Eventually(t, 2*time.Minute, what, func() error {
			if out, ok := check(); !ok {
				return harness.Unexpected(out, nil)
			}
			return nil
		})
	}
	lost := []string{"m3", "w1"}
	for _, node := range lost {
		s.Dev(t, "cut", node)
		eventually(node+" is removed", func() (string, bool) {
			out, err := s.Skep(t, s.m, "nodes", "rm", "--yes", node)
			return out, err == nil
		})
	}
	s.must(t, "volume restore db", "done")
	s.wantRows(t, "db", "orders")
	s.must(t, "volume backup db", "succeeded")

	for _, node := range lost {
		if s.Docker(t, node, "ps", "-q") == "" {
			t.Fatalf("%s has stopped its task while it was only cut off", node)
		}
		s.Dev(t, "heal", node)
		eventually(node+" stops its task", func() (string, bool) {
			out := s.Docker(t, node, "ps", "-q")
			return out, out == ""
		})
		s.WantProblem(t, node, time.Minute, "was removed from the swarm", "skep nodes leave")
	}
	if out, err := s.Skep(t, "m3", "nodes", "leave", "--force"); err == nil {
		t.Fatalf("the node has left without a confirmation: %s", out)
	}
	if out, err := s.Skep(t, "m3", "nodes", "leave", "--force", "--yes"); err != nil {
		t.Fatal(out, err)
	}
	join := strings.Fields(s.Docker(t, s.m, "swarm", "join-token", "manager"))
	s.Docker(t, "m3", "swarm", "join", "--token", join[len(join)-2], join[len(join)-1])
	eventually("its copy is listed", func() (string, bool) {
		out, _ := s.Skep(t, s.m, "volume", "ls", "db")
		return out, strings.Contains(out, "m3") && !strings.Contains(out, "node removed")
	})
	eventually("status notes its copy", func() (string, bool) {
		out, _ := s.Skep(t, s.m, "status")
		return out, strings.Contains(out, "has rejoined with another copy") && strings.Contains(out, "skep volume assign db.1 m3")
	})
	s.must(t, "volume assign db m3", "")
	eventually("the task runs there", func() (string, bool) { return "", s.Docker(t, "m3", "ps", "-q") != "" })
	s.wantRows(t, "db", "orders")

	// The two backups above are of other copies. The assignment or the dismissal asks for a third, which may be done already.
	s.must(t, "volume dismiss db", "")
	eventually("the chosen copy is backed up", func() (string, bool) {
		out, err := s.Skep(t, s.m, "--json", "volume", "backups", "db")
		return out, err == nil && strings.Count(out, `"snapshot"`) > 2
	})
}
