package upgrade

import (
	"fmt"
	"slices"
	"testing"
	"time"

	docker "github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// level11Commit is the last version that does not store rollouts.
const level11Commit = "b4c07f7d"

// TestUpgradeToRollouts alternates the leadership of a swarm between a version that stores rollouts and one that does
// not. A paused update and a waiting canary of the old version continue, and the old leader preserves the records. A
// deployment of the new version continues under the old leader.
func TestUpgradeToRollouts(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level11Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	create := func(name string, flags ...string) {
		u.CreateService(t, "m1", name, append(flags, "--quiet", "--replicas", "2", "--constraint", "node.hostname==w1",
			"--update-monitor", "1s", "--rollback-monitor", "1s", "--env", "RELEASE=1"), "serve")
		u.Docker(t, "m1", "service", "update", "--detach", "--env-add", "RELEASE=2", name)
	}
	create("canary", "--label", "skep.canary=1")
	create("paused", "--update-delay", "10s")
	u.wantReleases("paused", "1", "2")
	u.wantSkep("m1", "pause paused")
	u.wantReleases("canary", "1", "1", "2")
	before := u.runningTasks("canary", "paused")

	oldManager := u.wantLeader()
	newManager := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == oldManager })[0]
	u.upgradeNode(newManager)
	u.lead(newManager)
	u.wantRollout(newManager, "canary", 1, skepv1.Rollout_PHASE_AWAITING_PROMOTION)
	if r := u.wantRollout(newManager, "paused", 1, skepv1.Rollout_PHASE_ROLLING); r.GetPausedBy() == "" {
		t.Errorf("the update is not paused by a user: %v", r)
	}
	create("later")
	u.wantRollout(newManager, "later", 2, skepv1.Rollout_PHASE_SUCCEEDED)
	deployment := u.DeployGated(t, newManager, testimage.V1, 1)

	u.lead(oldManager)
	u.OpenGate(t)
	deployment.WantExit(t, 0, "this client continues the deployment", "gated_web: 1/1 running")
	if now := u.runningTasks("canary", "paused"); !slices.Equal(before, now) {
		t.Errorf("the leader changes replaced the tasks %s with %s", before, now)
	}
	u.wantSkep(oldManager, "resume paused")
	u.wantReleases("paused", "2", "2")

	u.lead(newManager)
	u.wantRollout(newManager, "later", 2, skepv1.Rollout_PHASE_SUCCEEDED)
	u.wantRollout(newManager, "paused", 1, skepv1.Rollout_PHASE_SUCCEEDED)
	u.wantRollout(newManager, "canary", 1, skepv1.Rollout_PHASE_AWAITING_PROMOTION)
	u.wantSkep(newManager, "promote canary")
	u.wantRollout(newManager, "canary", 1, skepv1.Rollout_PHASE_SUCCEEDED)
	u.wantReleases("canary", "2", "2")
	u.change(newManager, "service", "rollback", "--detach", "canary")
	u.wantReleases("canary", "1", "1")
}

// runningTasks returns the sorted IDs of the running tasks of services.
func (u *upgrade) runningTasks(services ...string) (ids []string) {
	u.t.Helper()
	for _, service := range services {
		tasks, err := u.Running(u.t, "m1", service)
		if err != nil {
			u.t.Fatal(err)
		}
		for _, task := range tasks {
			ids = append(ids, task.ID)
		}
	}
	return slices.Sorted(slices.Values(ids))
}

// wantReleases waits until the running tasks of a service have these sorted values of the variable RELEASE.
func (u *upgrade) wantReleases(service string, want ...string) {
	u.t.Helper()
	const format = `{{range .Spec.ContainerSpec.Env}}{{index (split . "=") 1}}{{end}}`
	harness.Eventually(u.t, time.Minute, fmt.Sprintf("%s runs the releases %s", service, want), func() error {
		var got []string
		for _, id := range u.runningTasks(service) {
			got = append(got, u.Docker(u.t, "m1", "inspect", "--type", "task", "--format", format, id))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("it runs %s", got)
		}
		return nil
	})
}

// wantRollout waits until the current rollout of a service has an ID and a phase, and returns it.
func (u *upgrade) wantRollout(manager, service string, id uint64, phase skepv1.Rollout_Phase) (r *skepv1.Rollout) {
	u.t.Helper()
	daemon, err := docker.New(docker.WithHost("unix://" + u.Node(u.t, manager).Socket))
	if err != nil {
		u.t.Fatal(err)
	}
	defer daemon.Close()
	harness.Eventually(u.t, time.Minute, fmt.Sprintf("rollout %d of %s is in %s", id, service, phase), func() error {
		p, err := client.New(daemon).Rollout(u.t.Context(), &skepv1.GetRolloutRequest{ServiceId: service})
		if r = p.GetRollout(); r.GetId() != id || r.GetPhase() != phase {
			return harness.Unexpected(r.String(), err)
		}
		return nil
	})
	return r
}
