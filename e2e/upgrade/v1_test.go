package upgrade

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// v1Commit is version 1.0.0.
const v1Commit = "d4d53a4e"

// v1Scenario checks one change since an earlier release. Its constructor runs while all nodes have the old program.
type v1Scenario interface {
	// mixed runs while the leader m1 is upgraded, and the other nodes are not.
	mixed(t *testing.T)
	// upgraded runs when all nodes are upgraded.
	upgraded(t *testing.T)
}

// TestFromV1 upgrades a swarm of version 1.0.0 node by node, with the data that its scenarios have written.
func TestFromV1(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, v1WithBuilder(t), 3, 1, uiAddr)
	u.LoadImages(t)
	checkout := newDamagedCheckout(t, u)
	secretVariable := newFirstSecretVariable(t, u)
	scenarios := []v1Scenario{
		newOldApplications(t, u, checkout.Host), // first, so that it sees the status before others cause problems
		newOldConnection(t, u, checkout.Host), checkout, newRenamedVolumes(t, u), newStateBackups(t, u),
		newFirstGrant(t, u), newOldProjectFiles(t, u), newOldVariables(t, u), secretVariable,
		newOldTokenURL(t, u, checkout.Host), newOldBranch(t, u, checkout.Host),
		newOldPulledImage(t, u),
		firstStartFault{u},
		newOldImport(t, u),
		newOldWebUI(t, u, checkout.Host),
		newOldStandby(t, u), // it kills w1
		newOldLastCopy(t, u),
	}

	u.upgradeNode("m1")
	u.lead("m1")
	for _, s := range scenarios {
		s.mixed(t)
	}
	u.upgradeNode("m2")
	u.upgradeNode("m3")
	secretVariable.managersUpgraded(t)
	u.upgradeNode("w1")
	u.lead("m1")
	for _, s := range scenarios {
		s.upgraded(t)
	}
}

// v1WithBuilder returns the program of 1.0.0, beside today's image builder, which takes minutes to compile.
func v1WithBuilder(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "v1")
	harness.Run(t, "cp", "-r", filepath.Dir(harness.ProgramAt(t, v1Commit)), dir)
	harness.Run(t, "cp", filepath.Join(filepath.Dir(harness.SkepBinary(t)), "skep-buildkit"), dir)
	return filepath.Join(dir, "skep")
}
