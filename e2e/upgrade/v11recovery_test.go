package upgrade

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// oldBackups are the backups of a swarm and of the volume of the service ledger that 1.1.0 has written, and the volume of the
// service spool on w1, which has none.
type oldBackups struct {
	u *upgrade
	// lost is a copy of the target as 1.1.0 has left it.
	location, lost, key string
}

func newOldBackups(t *testing.T, u *upgrade) *oldBackups {
	t.Helper()
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	s := &oldBackups{u, t.TempDir(), filepath.Join(t.TempDir(), "lost"), filepath.Join(t.TempDir(), "key")}
	old := func(command string) {
		t.Helper()
		harness.Run(t, u.old, append([]string{"-H", "unix://" + u.Node(t, "m1").Socket}, strings.Fields(command)...)...)
	}
	old("volume target add vault " + s.location + " --swarm -o " + s.key)
	u.CreateService(t, "m1", "ledger", []string{
		"--mount", "source=ledger,target=/data", "--constraint", "node.hostname==m1",
		"--label", "skep.backup=0 3 * * *",
	})
	u.CreateService(t, "m1", "spool", []string{"--mount", "source=spool,target=/data", "--constraint", "node.hostname==w1"})
	u.wantSkep("m1", "exec ledger touch /data/entry")
	old("volume backup ledger")
	old("backup now")
	harness.Run(t, "cp", "-a", s.location, s.lost)
	u.Docker(t, "m1", "service", "rm", "ledger")
	old("volume target rm vault") // the other scenarios expect only their own
	return s
}

func (s *oldBackups) addAll() string {
	return "volume target add vault " + s.location + " --all --key " + s.key
}

func (s *oldBackups) mixed(*testing.T) { s.u.wantSkepRefused("m1", s.addAll(), "1.2.0") }

// withOldWorker runs when only w1 is not upgraded.
func (s *oldBackups) withOldWorker(t *testing.T) {
	t.Helper()
	s.u.wantSkep("m1", s.addAll(), "spool", "node w1 runs Docker Engine or a version of Skep before 1.2.0")
	s.u.wantSkep("m1", "volume target rm vault")
}

func (s *oldBackups) upgraded(t *testing.T) {
	s.u.Docker(t, "m1", "service", "rm", "spool")

	fresh := harness.NewSwarm(t, 1, 0)
	fresh.LoadImages(t)
	out, err := fresh.TrySkep(t, 5*time.Minute, "m1", "backup", "restore", "--from", s.lost, "-i", s.key, "--alone", "--yes")
	t.Log(out, err) // the services that need other nodes wait
	if out, err := fresh.Skep(t, "m1", "exec", "ledger", "ls", "/data"); err != nil || !strings.Contains(out, "entry") {
		t.Errorf("the recovered volume: %v", harness.Unexpected(out, err))
	}
}
