package releases

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// An update that begins just after the only node that its constraints allow has failed waits for that node.
func TestUpdateWaitsForOnlyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Update: model.DefaultUpdate(),
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task: &api.TaskSpec{Runtime: container(), Placement: &api.Placement{Constraints: []string{"node.hostname==n2"}}},
		})
		u.editNode("n2", func(n *api.Node) { n.Status.State = api.NodeStatus_UNKNOWN })
		if err := u.deploy(good); err != nil {
			t.Fatal(err)
		}
		u.pass(20 * time.Second)
		var problems string
		for _, p := range health.Evaluate(health.Input{State: u.state.View()}, time.Now()).GetDetails() {
			problems += p.GetText() + "\n"
		}
		if !strings.Contains(problems, "skep nodes") || strings.Contains(problems, "deploy a fix") {
			t.Errorf("status reports:\n%s", problems)
		}
		u.editNode("n2", func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
		u.pass(time.Minute)
		u.heal()
		u.pass(time.Minute)
		if r := u.oracle.progress().GetRollout(); r.GetId() != 2 || r.GetPhase() != skepv1.Rollout_PHASE_SUCCEEDED {
			t.Errorf("the rollout is %v", r)
		}
	})
}

// A failed canary pauses its update if the previous revision has failed too. Resuming it tries another canary.
func TestCanaryWithoutStableRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.outage.Store(true)
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web", Labels: map[string]string{workload.CanaryLabel: "1"}},
			Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 2}},
			Task:        &api.TaskSpec{Runtime: container()},
		})
		if err := u.deploy(good); err != nil {
			t.Fatal(err)
		}
		u.pass(20 * time.Second)
		if r := u.oracle.progress().GetRollout(); r.GetId() != 2 || !r.GetPaused() || r.GetCause() == nil {
			t.Fatalf("after the failure, the rollout is %v", r)
		}
		u.heal()
		if err := u.setPaused(new(skepv1.SetPausedRequest)); err != nil {
			t.Fatal(err)
		}
		u.pass(20 * time.Second)
		if err := u.promote(); err != nil {
			t.Error(err)
		}
	})
}

// A migration that is rolled back runs again, and its earlier success does not count.
func TestRestoredMigrationRunsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web", Labels: map[string]string{workload.RunOnceLabel: "true"}},
			Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task:        &api.TaskSpec{Runtime: container(), Restart: &api.RestartPolicy{Condition: api.RestartPolicy_NONE}},
		})
		exit := func(code int) skepv1.Rollout_Phase {
			u.failTasks(func(string) bool { return true }, lifecycle.Exit{Code: code})
			u.pass(20 * time.Second)
			return u.oracle.progress().GetRollout().GetPhase()
		}
		exit(0)
		if err := u.deploy(good); err != nil {
			t.Fatal(err)
		}
		u.pass(20 * time.Second)
		if phase := exit(0); phase != skepv1.Rollout_PHASE_SUCCEEDED {
			t.Fatalf("the update is in %v", phase)
		}
		if _, err := u.history.ReturnTo(u.Context(), &skepv1.ReturnToRequest{ServiceId: u.id}); err != nil {
			t.Fatal(err)
		}
		u.pass(20 * time.Second)
		if phase := exit(5); phase == skepv1.Rollout_PHASE_SUCCEEDED {
			t.Error("the rollback has succeeded")
		}
	})
}

// The notifier reads the state every few seconds, so the next release must not hide a rollback.
func TestOvertakenRollbackIsAnnounced(t *testing.T) {
	for _, command := range []string{"docker rollback", "skep rollback"} {
		synctest.Test(t, func(t *testing.T) {
			u := &user{swarm: startSwarm(t)}
			u.start(&api.ServiceSpec{
				Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: model.DefaultUpdate(),
				Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			})
			for _, step := range []string{"deploy good", command, "deploy good"} {
				if err := u.commands()[step](); err != nil {
					t.Fatal(err)
				}
				u.pass(time.Second)
			}
			if events := notify.Events(u.state.View()); len(events) != 1 {
				t.Errorf("after %s, the events are %+v", command, events)
			}
		})
	}
}

// A start-first update keeps a task that returns with its node until the new one runs.
func TestReturnedTaskOutlastsPreparation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, config := &user{swarm: startSwarm(t)}, model.DefaultUpdate()
		config.Order = api.UpdateConfig_START_FIRST
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: config,
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		})
		u.editNode("n1", func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
		u.pass(0)
		u.editNode("n2", func(n *api.Node) { n.Status.State = api.NodeStatus_DISCONNECTED }) // the stand-in does not stop
		if err := u.deploy(good); err != nil {
			t.Fatal(err)
		}
		u.pass(0)
		u.editNode("n1", func(n *api.Node) { n.Status.State = api.NodeStatus_READY })
		for range 40 {
			if u.pass(time.Second / 2); u.oracle.progress().GetServing() == 0 {
				u.oracle.violation("no task serves")
			}
		}
	})
}

// A rollback to a revision that never ran does not make it a target for `skep rollback`.
func TestUntriedRollbackIsNoTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.outage.Store(true) // the first revision fails, so the next one becomes the previous spec
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: model.DefaultUpdate(),
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		})
		if err := errors.Join(u.deploy(crashes), u.deploy(good), u.rollBack(), u.deploy(good)); err != nil {
			t.Fatal(err)
		}
		_, err := u.history.ReturnTo(u.Context(), &skepv1.ReturnToRequest{ServiceId: u.id})
		if image := imageOf(u.state.View().Service(u.id)); behaviour(image) != good {
			t.Errorf("the rollback has chosen %s (error: %v)", image, err)
		}
	})
}

// A paused rollback to a revision that has failed does not succeed by being scaled to zero and resumed.
func TestRollbackThroughZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: model.DefaultUpdate(),
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 2}},
		})
		for _, step := range []func() error{
			func() error { return u.deploy(crashes) }, u.appOutage, u.rollBack, u.rollBack,
			func() error { return u.scale(0) }, func() error { return u.setPaused(new(skepv1.SetPausedRequest)) },
		} {
			if err := step(); err != nil {
				t.Fatal(err)
			}
			u.pass(30 * time.Second)
		}
		if r := u.oracle.progress().GetRollout(); r.GetWaiting().GetCode() != skepv1.RolloutWait_CODE_NO_TASKS {
			t.Errorf("the rollout is %v", r)
		}
	})
}

// A failed slot that was scaled away still protects an old task that returns with its node.
func TestReturnedTaskAfterResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: model.DefaultUpdate(),
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 2}},
		})
		if err := u.deploy(sick); err != nil {
			t.Fatal(err)
		}
		u.pass(30 * time.Second)
		err := u.scale(1)
		u.pass(time.Second)
		for _, id := range nodes {
			u.editNode(id, func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
		}
		u.pass(time.Second)
		if err := errors.Join(err, u.setPaused(new(skepv1.SetPausedRequest))); err != nil {
			t.Fatal(err)
		}
		u.pass(4 * time.Second)
		u.heal()
		if u.pass(time.Minute); u.oracle.progress().GetServing() != 1 {
			t.Error("the old task was stopped")
		}
	})
}

// An update that cannot start does not return a slot to a stopped task's revision once its secret is gone.
func TestStoppedTaskWithoutSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{swarm: startSwarm(t)}
		u.start(&api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Task: &api.TaskSpec{Runtime: container()}, Update: model.DefaultUpdate(),
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		})
		u.editNode("n1", func(n *api.Node) { n.Status.State = api.NodeStatus_DISCONNECTED }) // the old task does not stop
		err := u.deploy(good)
		u.pass(2 * time.Second)
		for _, id := range nodes {
			u.editNode(id, func(n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
		}
		for _, step := range []func() error{func() error { return u.rotate(false) }, func() error { return u.deploy(good) }} {
			u.pass(time.Second)
			err = errors.Join(err, step())
		}
		u.write(func(tx *store.Tx) error { return errors.Join(err, tx.Remove(model.Secrets, "secret")) })
		u.pass(time.Second)
		u.editNode("n1", func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
		u.pass(time.Minute) // the oracle checks the secrets of new tasks
	})
}
