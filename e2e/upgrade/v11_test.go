package upgrade

import (
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// v11Commit is version 1.1.0.
const v11Commit = "9ae8772c"

// TestFromV11 upgrades a swarm of version 1.1.0 node by node, with the data that its scenarios have written.
func TestFromV11(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, harness.ProgramAt(t, v11Commit), 3, 1)
	u.LoadImages(t)
	backups := newOldBackups(t, u)
	scenarios := []v1Scenario{
		newOldMigration(t, u), // first, because status reports it until it is removed
		backups,
		newOldSite(t, u),
		newOldMemory(t, u), // after the site, which needs a swarm that has not chosen its defaults
		newOldStoredValue(t, u),
		newOldReleases(t, u),
	}
	credentials := newOldCredentials(t, u)
	scenarios = append(scenarios,
		credentials,
		newOldDatabase(t, u, credentials.Host),
		newOldKeys(t, u),
		newOldReplacedImages(t, u),
		newOldProject(t, u), // last, because it removes m3
	)

	u.upgradeNode("m1")
	u.lead("m1")
	for _, s := range scenarios {
		s.mixed(t)
	}
	for _, node := range []string{"m2", "m3"} {
		u.upgradeNode(node)
	}
	backups.withOldWorker(t)
	u.upgradeNode("w1")
	u.lead("m1")
	for _, s := range scenarios {
		s.upgraded(t)
	}
}
