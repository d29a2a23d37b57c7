package upgrade

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level9Commit is the last version without moves and backups of volumes, plugins and cluster volumes.
const level9Commit = "3248df0"

// TestUpgradeToStorage upgrades a swarm with a volume that a level 9 version wrote. The new labels and commands are refused
// until all managers support them, and a move until both nodes do. Then the volume moves, and is backed up and restored.
func TestUpgradeToStorage(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level9Commit)
	u := newUpgrade(t, old, 3, 2)
	u.LoadImages(t)
	u.Docker(t, "m1", "node", "update", "--availability", "pause", "w2")
	u.CreateService(t, "m1", "db", []string{
		"--quiet", "--label", "skep.stay=true", "--constraint", "node.role==worker", "--mount", "source=data,target=/data",
	}, "pause")
	u.Docker(t, "m1", "node", "update", "--availability", "active", "w2")
	u.ExecInTask(t, "m1", "db", "sh", "-c", "echo written by the old version >/data/rows")
	first := u.wantRows("w1")

	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	addTarget := func() string {
		return "volume target add nas " + t.TempDir() + " -o " + filepath.Join(t.TempDir(), "key")
	}
	wantRefusals := func(from, behind string) {
		t.Helper()
		for _, label := range []string{"skep.move=true", "skep.backup=@daily", "skep.csi=controller"} {
			u.WantRefused(t, from, behind+" (0.10.0", "service", "update", "--detach", "--label-add", label, "db")
		}
		for _, command := range []string{
			"volume move data --to w2", "volume revert data", "volume backup data", "volume backups data",
			"volume restore data", "volume test data", addTarget(),
		} {
			u.wantSkepRefused(from, command, "upgrade")
		}
		u.wantSkep(from, "volume ls", "db.1", "data", "w1")
	}
	u.upgradeNode(followers[0])
	wantRefusals(followers[0], leader) // the old leader would accept the labels and ignore them
	u.upgradeNode(leader)
	u.lead(followers[0])
	wantRefusals(followers[0], followers[1])
	u.upgradeNode(followers[1])
	harness.Eventually(t, time.Minute, "the label is accepted", func() error {
		_, err := u.TryDocker(t, time.Minute, "m1", "service", "update", "--detach", "--label-add", "skep.move=true", "db")
		return err
	})

	const tooOld = " runs Docker Engine or a version of Skep before 0.11.0"
	u.wantSkep("m1", "volume ls", "db.1", "data", "w1")
	u.wantSkepRefused("m1", "volume move data --to m1", "node w1"+tooOld)
	u.Docker(t, "m1", "node", "update", "--availability", "drain", "w1")
	u.WantProblem(t, "m1", time.Minute, "node w1 is drained", "node w1"+tooOld)
	u.wantSkep("m1", "explain db", "node w1"+tooOld)
	u.Docker(t, "m1", "node", "update", "--availability", "active", "w1")
	u.upgradeNode("w1")
	harness.Eventually(t, time.Minute, "the move to an old worker is refused", func() error {
		_, err := u.Skep(t, "m1", "volume", "move", "data", "--to", "w2")
		if err == nil {
			return errors.New("it was accepted")
		}
		return harness.Contains(err.Error(), "node w2"+tooOld)
	})
	u.Docker(t, "m1", "node", "update", "--availability", "drain", "w1")
	u.WantProblem(t, "m1", time.Minute, "node w1 is drained", "node w2"+tooOld)
	if now := u.wantRows("w1"); now != first {
		t.Errorf("the upgrade and the blocked drains replaced task %s with %s", first, now)
	}

	u.upgradeNode("w2") // the drain continues
	u.wantRows("w2")
	u.Docker(t, "m1", "node", "update", "--availability", "active", "w1")
	u.WantProblem(t, "m1", time.Minute)

	if _, err := exec.LookPath("restic"); err != nil {
		t.Fatal("backups need restic: run make full-upgrade")
	}
	u.wantSkep("m1", addTarget())
	u.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.backup=@yearly", "db")
	u.wantSkep("m1", "volume backup data")
	u.ExecInTask(t, "m1", "db", "sh", "-c", "echo damaged >/data/rows")
	u.wantSkep("m1", "volume restore data")
	u.wantRows("w2")
}

func (u *upgrade) upgradeNode(node string) {
	u.t.Helper()
	u.stopFor(node, u.now)()
	u.Refresh(u.t)
	u.WantReady(u.t, "m1", node)
}

// wantRows waits until the service db runs on a node with the data of the old version, and returns the ID of its task.
func (u *upgrade) wantRows(node string) (task string) {
	u.t.Helper()
	harness.Eventually(u.t, 2*time.Minute, "db runs on "+node, func() error {
		tasks, err := u.Running(u.t, "m1", "db")
		if err != nil || len(tasks) != 1 {
			return harness.Unexpected(fmt.Sprint(tasks), err)
		}
		task = tasks[0].ID
		return harness.Contains(tasks[0].Node, node)
	})
	if rows := u.ExecInTask(u.t, "m1", "db", "busybox", "cat", "/data/rows"); !strings.Contains(rows, "written by the old version") {
		u.t.Fatalf("the volume on %s holds %q", node, rows)
	}
	return task
}

func (u *upgrade) wantSkep(node, command string, words ...string) {
	u.t.Helper()
	out, err := u.Skep(u.t, node, strings.Fields(command)...)
	if err != nil || slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(out, word) }) {
		u.t.Errorf("skep %s: %v, want %q:\n%s", command, err, words, out)
	}
}

func (u *upgrade) wantSkepRefused(node, command, text string) {
	u.t.Helper()
	out, err := u.Skep(u.t, node, strings.Fields(command)...)
	if err == nil || !strings.Contains(err.Error(), text) {
		u.t.Errorf("skep %s: %v, want a refusal with %q:\n%s", command, err, text, out)
	}
}
