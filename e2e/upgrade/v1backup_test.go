package upgrade

import (
	"os/exec"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// stateBackups is a target on which 1.0.0 has stored the swarm's daily backup.
type stateBackups struct {
	*harness.Example

	u        *upgrade
	location string
	// first is the ID of that backup.
	first string
}

func newStateBackups(t *testing.T, u *upgrade) stateBackups {
	t.Helper()
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	b := stateBackups{Example: &harness.Example{Swarm: u.Swarm, Dir: t.TempDir()}, u: u, location: t.TempDir()}
	b.Sh(t, u.old+" volume target add state "+b.location+" --swarm -o recovery.key")
	harness.Eventually(t, time.Minute, "the daily backup is stored", func() error {
		return harness.Contains(b.Sh(t, u.old+" --json volume target ls"), `"snapshot"`)
	})
	b.first = harness.LastLine(b.restic(t, "list snapshots"))[:8]
	return b
}

func (b stateBackups) restic(t *testing.T, command string) string {
	t.Helper()
	return b.Sh(t, "RESTIC_PASSWORD=$(skep volume key --swarm --key recovery.key) restic -q --no-cache --no-lock -r "+
		b.location+"/swarm "+command)
}

// mixed expects a refusal, because an older leader would never serve the request.
func (b stateBackups) mixed(t *testing.T) {
	t.Helper()
	out, err := b.Try(t, "skep backup now")
	if err == nil || harness.Contains(out, "backups of the swarm on request") != nil {
		t.Error(harness.Unexpected(out, err))
	}
}

func (b stateBackups) upgraded(t *testing.T) {
	t.Helper()
	b.u.wantNewestLevel()
	b.Sh(t, "skep backup now")
	list := b.restic(t, "snapshots")
	for _, want := range []string{b.first, "extra-swarm="} {
		if err := harness.Contains(list, want); err != nil {
			t.Error(err)
		}
	}
}
