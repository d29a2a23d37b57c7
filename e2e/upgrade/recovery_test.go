package upgrade

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestRecoveryFromOldTarget brings back a lost server from a backup target that the previous release has written. The
// recovered swarm is migrated, and its database has its data.
func TestRecoveryFromOldTarget(t *testing.T) {
	harness.SkipUnlessFull(t)
	lost := newSwarm(t, harness.ProgramAt(t, harness.PreviousRelease), 1, 0)
	lost.LoadImages(t)
	target := t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	lost.withOldClient(t, "volume target add nas "+target+" --swarm -o "+key)
	lost.createOn(t, "m1", "db", "data", "--label", "skep.backup=@yearly")
	lost.ExecInSlots(t, "db", 1, "echo saved >/data/mark")
	lost.withOldClient(t, "volume backup data")
	lost.withOldClient(t, "backup now")
	lost.Dev(t, "kill", "m1", "--containers")

	fresh := newSwarm(t, harness.SkepBinary(t), 1, 0)
	fresh.LoadImages(t)
	fresh.wantSkep(t, "backup restore --from "+target+" -i "+key+" --alone --yes")
	fresh.wantMigrated(t)
	fresh.wantMarks(t, "db", "m1 saved")
}
