package deployments_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestRunningJob(t *testing.T) {
	task := func(state api.TaskState, err string) model.Object {
		task := fixture.Task(state.String(), "s", 1, api.TaskState_COMPLETE, state)
		task.Status.Err = err
		return task
	}
	running, pulling, failed := task(api.TaskState_RUNNING, ""), task(api.TaskState_PREPARING, ""), task(api.TaskState_FAILED, "exit 1")
	for name, c := range map[string]struct {
		tasks           []model.Object
		scheduled, want bool
	}{
		"running":                 {tasks: []model.Object{running}, want: true},
		"about to start":          {tasks: []model.Object{pulling}, want: true},
		"running after a failure": {tasks: []model.Object{failed, running}, want: true},
		"between failures":        {tasks: []model.Object{failed, pulling}},
		"without a node":          {tasks: []model.Object{task(api.TaskState_PENDING, "no suitable node")}},
		"complete":                {tasks: []model.Object{task(api.TaskState_COMPLETE, "")}},
		"scheduled":               {tasks: []model.Object{running}, scheduled: true},
	} {
		job := fixture.Service("s", "shop_migrate", fixture.WithLabel(stackname.Label, "shop"))
		job.Spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 1}}
		if c.scheduled {
			job.Spec.Annotations.Labels[workload.ScheduleLabel] = "@daily"
		}
		if got := deployments.RunningJob(fixture.NewState(t, append(c.tasks, job)...).View(), "shop"); (got != "") != c.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
