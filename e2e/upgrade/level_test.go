package upgrade

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeLevel upgrades three managers. The swarm uses new features once the last manager supports them. A
// downgraded manager keeps participating, and skep status reports it.
func TestUpgradeLevel(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := oldVersion(t)
	u := newUpgrade(t, old, 3, 0)
	status := func(want string) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, "skep status reports "+want, func() error {
			return harness.Contains(harness.Run(t, u.now, "-H", "unix://"+u.Node(t, "m1").Socket, "status"), want)
		})
	}
	u.replace("m1", u.now)
	u.replace("m2", u.now)
	u.lead("m1") // an old leader knows no levels
	status("once these managers are upgraded")
	u.replace("m3", u.now)
	status("supported by all managers")
	u.wantSameStates()
	u.replace("m3", u.old)
	u.change("m3", "network", "create", "-d", "overlay", "later")
	status("m3")
	u.wantSameStates()
}

// wantNewestLevel waits until the swarm knows that all managers are upgraded.
func (u *upgrade) wantNewestLevel() {
	u.t.Helper()
	harness.Eventually(u.t, time.Minute, "the level has risen", func() error {
		out, _ := u.Skep(u.t, "m1", "status") // the output decides
		return harness.Contains(out, "supported by all managers")
	})
}
