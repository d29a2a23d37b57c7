package upgrade

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level10Commit is the last version without the event timeline.
const level10Commit = "f4f2c73"

// TestUpgradeToEvents upgrades the managers of a level 10 swarm. The timeline starts with the last one, leaves out what
// happened before, and covers a worker that still runs the old version.
func TestUpgradeToEvents(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level10Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	u.CreateService(t, "m1", "web", []string{"--quiet"}, "pause")
	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	u.upgradeNode(followers[0])
	u.wantSkepRefused(followers[0], "events", "upgrade")
	u.wantSkep(followers[0], "name staging") // the old leader stores the label
	u.upgradeNode(leader)
	u.lead(followers[0])
	u.Docker(t, "m1", "service", "scale", "--detach", "web=2")
	u.wantSkepRefused(followers[0], "events", followers[1])
	u.upgradeNode(followers[1])

	wantEvent := func(node, text string) (out string) {
		harness.Eventually(t, time.Minute, text, func() error {
			out, _ = u.Skep(t, node, "events") // refused until the level has risen
			return harness.Contains(out, text)
		})
		return out
	}
	wantEvent("m1", "is the leader")
	u.Docker(t, "m1", "service", "scale", "--detach", "web=3")
	u.Docker(t, "m1", "node", "update", "--availability", "drain", "w1")
	for _, m := range u.ByRole("manager") {
		out := wantEvent(m, "Node w1 set to drain")
		if strings.Count(out, "Service web") != 1 || !strings.Contains(out, "Service web scaled from 2 to 3") {
			t.Errorf("the events on %s:\n%s", m, out)
		}
	}
	u.wantSkep("m1", "status", "staging")
}
