package upgrade

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeToVolumeRecords upgrades a swarm that keeps one record for each slot, while it moves a volume. The move
// completes, the old version's backup restores, also in a new swarm, services keep their separate copies, and no task
// moves.
func TestUpgradeToVolumeRecords(t *testing.T) {
	harness.SkipUnlessFull(t)
	if _, err := exec.LookPath("restic"); err != nil {
		t.Fatal("backups need restic: run make full-upgrade")
	}
	old := harness.ProgramAt(t, level11Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	target, key := t.TempDir(), filepath.Join(t.TempDir(), "key")
	u.wantSkep("m1", "volume target add nas "+target+" -o "+key)
	createOn := func(node, name string, flags ...string) {
		u.CreateService(t, "m1", name, append(flags, "--quiet", "--constraint", "node.hostname=="+node), "pause")
		u.Docker(t, "m1", "service", "update", "--quiet", "--constraint-rm", "node.hostname=="+node, name)
	}
	createOn("w1", "db", "--label", "skep.stay=true", "--label", "skep.backup=@yearly", "--mount", "source=data,target=/data")
	createOn("w1", "site", "--mount", "source=files,target=/files")
	createOn("m2", "admin", "--mount", "source=files,target=/files")
	u.ExecInTask(t, "m1", "db", "sh", "-c", "echo written by the old version >/data/rows")
	u.wantSkep("m1", "volume backup data")
	u.ExecInTask(t, "m1", "db", "sh", "-c", "busybox head -c 6000000 /dev/urandom >/data/large")
	before := u.runningTasks("site", "admin")
	u.wantSkep("m1", "volume move data --to m3 --detach --rate 100kB")

	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	u.upgradeNode(followers[0])
	u.lead(followers[0]) // it writes the records of slots
	u.wantSkep(followers[0], "volume ls", "db.1", "site.1", "admin.1", "move of volume data")
	u.CreateService(t, followers[0], "later", []string{"--quiet", "--mount", "source=more,target=/more"}, "pause")
	u.lead(leader)
	u.wantSkep(followers[0], "volume ls", "later.1")
	for _, node := range []string{followers[1], leader, "w1"} {
		u.upgradeNode(node)
	}
	u.wantRows("m3")
	u.WantProblem(t, "m1", time.Minute, "has its own copy of volume files")
	if now := u.runningTasks("site", "admin"); !slices.Equal(before, now) {
		t.Errorf("the upgrade replaced the tasks %s with %s", before, now)
	}
	u.wantSkep("m1", "volume dismiss admin")
	u.wantSkep("m1", "status", "skep volume protect on")
	u.Docker(t, "m1", "service", "update", "--quiet", "--force", "admin")
	if task := u.WantRunning(t, "m1", "admin", 1, time.Minute)[0]; task.Node != "m2" {
		t.Errorf("admin has left its copy for node %s", task.Node)
	}
	u.ExecInTask(t, "m1", "db", "sh", "-c", "echo damaged >/data/rows")
	u.wantSkep("m1", "volume restore data")
	u.wantRows("m3")

	t.Run("a new swarm", func(t *testing.T) {
		u := &upgrade{Swarm: harness.NewSwarm(t, 1, 0), t: t}
		u.LoadImages(t)
		u.wantSkep("m1", "volume target add nas "+target+" --key "+key)
		u.wantSkep("m1", "volume restore db")
		u.CreateService(t, "m1", "db", []string{"--quiet", "--mount", "source=data,target=/data"}, "pause")
		u.wantRows("m1")
	})
}
