package upgrade

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeProtectsData upgrades a swarm of 0.5.0, which starts a database on any node, and then loses the node of its
// database. The database waits for its data without a further command, also after that node's removal.
func TestUpgradeProtectsData(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, release05), 1, 2)
	s.LoadImages(t)
	s.Docker(t, "m1", "swarm", "update", "--dispatcher-heartbeat", "2s")
	s.createOn(t, "w1", "db", "data")
	s.ExecInSlots(t, "db", 1, "echo db >/data/mark")
	tasks := taskIDs(t, s.Swarm, "db")

	s.upgradeTogether(t)
	wantSameTasks(t, s.Swarm, tasks, "db")

	s.lose(t, "w1")
	harness.Eventually(t, time.Minute, "db waits for its data", func() error {
		return harness.Contains(s.Docker(t, "m1", "service", "ps", "--no-trunc", "db"), "its data is on node w1")
	})
	s.WantRunning(t, "m1", "db", 0, time.Second)
	s.Dev(t, "start", "w1")
	s.wantMarks(t, "db", "w1 db")

	s.lose(t, "w1")
	s.Docker(t, "m1", "node", "rm", "--force", "w1")
	s.WantProblem(t, "m1", time.Minute, "db.1", "`skep volume release db.1`")
	s.WantWaiting(t, "db", "w1")
}
