package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// renamedVolumes has two services that start on a new volume: "before" under the old program, and "after" under the new one.
type renamedVolumes struct{ u *upgrade }

func newRenamedVolumes(t *testing.T, u *upgrade) renamedVolumes {
	t.Helper()
	for _, service := range []string{"before", "after"} {
		u.CreateService(t, "m1", service, strings.Fields("--mount source="+service+",target=/data --constraint node.hostname==m3 --update-monitor 1s"))
		u.ExecInTask(t, "m1", service, "sh", "-c", "echo entry >/data/file")
	}
	r := renamedVolumes{u}
	r.rename(t, "before")
	return r
}

func (r renamedVolumes) rename(t *testing.T, service string) {
	t.Helper()
	r.u.Docker(t, "m1", strings.Fields("service update -q --no-resolve-image --mount-add source="+service+"2,target=/data "+service)...)
}

func (r renamedVolumes) mixed(t *testing.T) {
	t.Helper()
	r.u.wantSkep("m1", "status", "before.1 no longer mounts volume before")
}

func (r renamedVolumes) upgraded(t *testing.T) {
	t.Helper()
	r.u.wantNewestLevel()
	r.rename(t, "after")
	r.u.WantProblem(t, "m1", time.Minute, "after.1 has started on the new, empty volume after2")
	r.u.wantSkep("m1", "volume dismiss after")
	wantNoProblem(t, r.u.Swarm)
	r.u.wantSkep("m1", "status", "before.1 no longer mounts volume before")
}

// oldLastCopy is the service "kept" on w1, whose standby the old program has made.
type oldLastCopy struct{ u *upgrade }

func newOldLastCopy(t *testing.T, u *upgrade) oldLastCopy {
	t.Helper()
	u.CreateService(t, "m1", "kept", strings.Fields("--mount source=kept,target=/data --constraint node.role==worker"))
	u.ExecInTask(t, "m1", "kept", "sh", "-c", "echo entry >/data/file")
	u.Docker(t, "m1", strings.Fields("service update -d --no-resolve-image --label-add skep.standby=1h --constraint-rm node.role==worker kept")...)
	harness.Eventually(t, time.Minute, "there is a standby copy", func() error {
		if out, err := u.Skep(t, "m1", "explain", "kept"); !standbyTime.MatchString(out) {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	return oldLastCopy{u}
}

func (c oldLastCopy) mixed(t *testing.T) {
	t.Helper()
	c.u.wantSkepRefused("m1", "volume recover kept", "no standby copy")
}

// upgraded needs w1 to be down.
func (c oldLastCopy) upgraded(t *testing.T) {
	t.Helper()
	c.u.wantSkepRefused("m1", "volume release kept", "skep volume failover kept.1 --node-is-off")
	c.u.wantSkep("m1", "volume release kept --ignore-standby")
	harness.Eventually(t, time.Minute, "status has the size of the kept copy", func() error {
		out, _ := c.u.Skep(t, "m1", "status") // the output decides
		return harness.Contains(out, "of volume kept; it takes ")
	})
	c.u.WantRunning(t, "m1", "kept", 1, time.Minute)
	c.u.wantSkep("m1", "volume recover kept")
	if got := c.u.ExecInTask(t, "m1", "kept", "cat", "/data/file"); strings.TrimSpace(got) != "entry" {
		t.Errorf("the volume has %q", got)
	}
}
