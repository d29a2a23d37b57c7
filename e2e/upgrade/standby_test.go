package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// standbyUpgrade checks level 20 with a volume that the old program has created on w1.
type standbyUpgrade struct{ u *upgrade }

const addStandby = "service update -d --no-resolve-image --label-add skep.standby=5s --constraint-rm node.role==worker ledger"

func newStandbyUpgrade(t *testing.T, u *upgrade) standbyUpgrade {
	t.Helper()
	u.CreateService(t, "m1", "ledger", strings.Fields("--mount source=ledger,target=/data --constraint node.role==worker"))
	u.ExecInTask(t, "m1", "ledger", "sh", "-c", "echo entry >/data/file")
	return standbyUpgrade{u}
}

// wantRefused checks that m1, which is upgraded, waits for the other managers.
func (s standbyUpgrade) wantRefused(t *testing.T) {
	t.Helper()
	s.u.lead("m1")
	s.u.WantRefused(t, "m1", "upgrade", strings.Fields(addStandby)...)
}

// wantWaiting adds the label once the managers are upgraded, and checks that status names the old worker.
func (s standbyUpgrade) wantWaiting(t *testing.T) {
	t.Helper()
	s.u.Docker(t, "m1", strings.Fields(addStandby)...)
	s.u.WantProblem(t, "m1", time.Minute, "ledger.1 has no standby copy", "node w1", "before 0.30.0")
}

// wantFailover kills w1, which is upgraded, and checks that the data of the old program survives.
func (s standbyUpgrade) wantFailover(t *testing.T) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the standby is complete", func() error {
		out, _ := s.u.Skep(t, "m1", "volume", "ls", "ledger") // the output decides
		return harness.Contains(out, "standby, copied")
	})
	s.u.Dev(t, "kill", "w1", "--containers")
	s.u.WantProblem(t, "m1", time.Minute, "volume failover ledger.1 --node-is-off")
	s.u.wantSkep("m1", "volume failover ledger.1 --node-is-off", "done")
	if got := s.u.ExecInTask(t, "m1", "ledger", "cat", "/data/file"); strings.TrimSpace(got) != "entry" {
		t.Errorf("the volume has %q", got)
	}
}
