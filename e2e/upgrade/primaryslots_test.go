package upgrade

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeToPrimarySlots upgrades a swarm in which the old program has left a service's only replica in slot 2, and
// older data in slot 1. That replica keeps running, and returns to its data after the service was scaled or recreated.
func TestUpgradeToPrimarySlots(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level13Commit)
	u := newUpgrade(t, old, 3, 0)
	u.LoadImages(t)
	flags := []string{"--quiet", "--mount", "source=data,target=/data", "--restart-delay", "1h"}
	update := func(args ...string) {
		u.Docker(t, "m1", slices.Concat([]string{"service", "update", "--quiet"}, args, []string{"db"})...)
	}
	u.CreateService(t, "m1", "db", append(flags, "--label", "skep.stay=false"), "pause")
	first := u.WantRunning(t, "m1", "db", 1, time.Minute)[0].Node
	update("--replicas", "2")
	u.Docker(t, first, "kill", u.Docker(t, first, "ps", "--quiet", "--filter", "name=db.1"))
	second := u.WantRunning(t, "m1", "db", 1, time.Minute)[0].Node
	if second == first {
		t.Fatalf("the remaining replica is on node %s, which has the data of slot 1", first)
	}
	update("--replicas", "1")
	update("--label-rm", "skep.stay")
	u.ExecInTask(t, "m1", "db", "sh", "-c", "echo written by the old version >/data/rows")

	before := u.runningTasks("db")
	for _, node := range u.ByRole("manager") {
		u.upgradeNode(node)
	}
	u.lead(first)
	if now := u.runningTasks("db"); !slices.Equal(before, now) {
		t.Errorf("the upgrade replaced the task %s with %s", before, now)
	}
	for _, replicas := range []string{"2", "0"} {
		update("--replicas", replicas)
		update("--replicas", "1")
		u.wantRows(second)
	}
	u.Docker(t, "m1", "service", "rm", "db")
	u.lead(second)
	u.CreateService(t, "m1", "db", flags, "pause")
	u.wantRows(second)
}
