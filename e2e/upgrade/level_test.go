package upgrade

import (
	"errors"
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
	u.replace("m1", u.now)
	u.replace("m2", u.now)
	u.lead("m1") // an old leader knows no levels
	u.wantInStatus("once these managers are upgraded")
	u.replace("m3", u.now)
	u.wantNewestLevel()
	u.wantSameStates()
	u.replace("m3", u.old)
	u.change("m3", "network", "create", "-d", "overlay", "later")
	u.wantInStatus("m3")
	u.wantSameStates()
}

// wantNewestLevel waits until the swarm knows that all managers are upgraded.
func (u *upgrade) wantNewestLevel() {
	u.t.Helper()
	u.wantInStatus("supported by all managers")
}

// wantInStatus waits until the output of skep status contains a text.
func (u *upgrade) wantInStatus(text string) {
	u.t.Helper()
	harness.Eventually(u.t, time.Minute, "skep status reports "+text, func() error {
		out, err := u.Skep(u.t, "m1", "status")
		return errors.Join(err, harness.Contains(out, text))
	})
}
