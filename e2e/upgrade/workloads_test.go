package upgrade

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// level8Commit is the last version without schedules, moves, autoscaling and canaries.
const level8Commit = "0878e06"

// TestUpgradeToWorkloads upgrades the managers of a swarm that a level 8 version wrote. The new labels and commands are
// refused, naming the manager that is behind, until all support them. Then they work on the services and the history
// that the old version stored, and on a worker that still runs it.
func TestUpgradeToWorkloads(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level8Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	u.CreateService(t, "m1", "shop_web", []string{
		"--quiet", "--replicas", "4", "--label", "com.docker.stack.namespace=shop", "--update-order", "start-first", "--update-monitor", "1s",
	}, "serve")
	u.Docker(t, "m1", "service", "update", "--quiet", "--label-add", "owner=shop", "shop_web")
	running := func(n int) (ids []string) {
		for _, task := range u.WantRunning(t, "m1", "shop_web", n, time.Minute) {
			ids = append(ids, task.ID)
		}
		return slices.Sorted(slices.Values(ids))
	}
	before := running(4)
	must := func(want string, args ...string) {
		t.Helper()
		if out, err := u.Skep(t, "m1", args...); err != nil || !strings.Contains(out, want) {
			t.Fatalf("skep %s: %v, want %q:\n%s", args, err, want, out)
		}
	}
	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	u.upgradeNode(followers[0])
	// The old leader would accept all of these and ignore them.
	if out, err := u.Skep(t, followers[0], "drain", "w1"); err == nil || !strings.Contains(err.Error(), leader+" (0.9.0") {
		t.Errorf("skep drain under an old leader: %v\n%s", err, out)
	}
	if out, err := u.Skep(t, followers[0], "rebalance"); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("skep rebalance under an old leader: %v\n%s", err, out)
	}
	u.WantRefused(t, followers[0], leader+" (0.9.0", "service", "update", "--detach", "--label-add", "skep.canary=1", "shop_web")
	u.upgradeNode(followers[1])
	u.upgradeNode(leader)
	harness.Eventually(t, time.Minute, "the label is accepted", func() error {
		_, err := u.TryDocker(t, time.Minute, "m1", "service", "update", "--detach", "--label-add", "skep.canary=all", "shop_web")
		return err
	})
	if now := running(4); !slices.Equal(before, now) {
		t.Errorf("the upgrade replaced the tasks %s with %s", before, now)
	}
	u.Docker(t, "m1", "service", "update", "--detach", "--env-add", "RELEASE=2", "shop_web")
	running(8)
	must("1", "rollback", "shop_web", "1")
	if now := running(4); !slices.Equal(before, now) {
		t.Errorf("the rollback to the old version's revision replaced the tasks %s with %s", before, now)
	}
	u.Docker(t, "m1", "service", "create", "--detach", "--name", "report", "--no-resolve-image", "--mode", "replicated-job", "--replicas", "0",
		"--constraint", "node.hostname==w1", "--label", "skep.schedule=@yearly", testimage.V1, "exit", "0")
	must("", "run", "report")
	must("node w1 is empty", "drain", "w1")
	u.Docker(t, "m1", "node", "update", "--availability", "active", "w1")
	must("to w1", "rebalance")
	u.WantProblem(t, "m1", time.Minute)
}
