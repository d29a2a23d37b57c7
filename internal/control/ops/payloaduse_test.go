package ops_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestRemovalOfFormerPayload removes a secret and a config that only the previous spec of a service refers to.
func TestRemovalOfFormerPayload(t *testing.T) {
	old := fixture.Spec("web", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Secrets = []*api.SecretReference{{SecretId: "s", SecretName: "key"}}
		c.Configs = []*api.ConfigReference{{ConfigId: "c", ConfigName: "conf"}}
	}))
	updated := func(state api.UpdateStatus_UpdateState) *api.Service {
		s := fixture.Service("web", "web")
		s.PreviousSpec, s.UpdateStatus = old, &api.UpdateStatus{State: state}
		return s
	}
	oldTask := func(desired api.TaskState, node string) *api.Task {
		task := fixture.Task("t1", "web", 1, desired, api.TaskState_RUNNING)
		task.Spec, task.NodeId = old.GetTask(), node
		return task
	}
	job := fixture.Service("web", "web", fixture.WithLabel(workload.ScheduleLabel, "@daily"), func(s *api.ServiceSpec) {
		s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
	})
	job.PreviousSpec = old
	lost := func(slot uint64) *api.Task {
		task := oldTask(api.TaskState_RUNNING, "down")
		task.Slot = slot
		return task
	}
	const done = api.UpdateStatus_COMPLETED
	for name, c := range map[string]struct {
		objects []model.Object
		run     bool
		kept    bool // without its name, unless a run refuses the removal
	}{
		"a running update":   {objects: []model.Object{updated(api.UpdateStatus_UPDATING)}, kept: true},
		"a paused update":    {objects: []model.Object{updated(api.UpdateStatus_PAUSED)}, kept: true},
		"an old task":        {objects: []model.Object{updated(done), oldTask(api.TaskState_RUNNING, "up")}, kept: true},
		"a task of a job":    {objects: []model.Object{updated(done), oldTask(api.TaskState_COMPLETE, "up")}, kept: true},
		"a run":              {objects: []model.Object{job}, run: true, kept: true},
		"between runs":       {objects: []model.Object{job, oldTask(api.TaskState_SHUTDOWN, "up")}},
		"a completed update": {objects: []model.Object{updated(done), oldTask(api.TaskState_SHUTDOWN, "up")}},
		"a lost global task": {objects: []model.Object{updated(done), lost(0)}},
		"a lost replica":     {objects: []model.Object{updated(done), lost(1)}, kept: true},
		"a removed service":  {objects: []model.Object{oldTask(api.TaskState_RUNNING, "up")}},
	} {
		t.Run(name, func(t *testing.T) {
			o, state := fixture.NewOps(t, nil, append(c.objects, fixture.Cluster(),
				fixture.Node("up", api.NodeRole_WORKER, api.NodeStatus_READY), fixture.Node("down", api.NodeRole_WORKER, api.NodeStatus_DOWN),
				&api.Secret{Id: "s", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "key"}}},
				&api.Config{Id: "c", Spec: &api.ConfigSpec{Annotations: &api.Annotations{Name: "conf"}}})...)
			if c.run {
				spec, _ := proto.Marshal(old)
				record := &skepv1.JobRecord{Spec: spec, Runs: []*skepv1.JobRun{{Number: 3, State: jobs.Running}}}
				if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return jobs.Put(tx, rand.Reader, "web", record) }); err != nil {
					t.Fatal(err)
				}
			}
			_, secretErr := o.RemoveSecret(t.Context(), &api.RemoveSecretRequest{SecretId: "s"})
			_, configErr := o.RemoveConfig(t.Context(), &api.RemoveConfigRequest{ConfigId: "c"})
			for _, err := range []error{secretErr, configErr} {
				if (err != nil) != c.run || err != nil && !strings.Contains(err.Error(), "the following service: web; run 3 of web started with it") {
					t.Errorf("got %v", err)
				}
			}
			s := state.View()
			if (s.Secret("s") != nil) != c.kept || (s.Config("c") != nil) != c.kept {
				t.Errorf("the secret is %v and the config %v, want them kept: %v", s.Secret("s"), s.Config("c"), c.kept)
			}
		})
	}
}
