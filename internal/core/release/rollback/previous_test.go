package rollback

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestWhyKept checks which services of a failed commit stay. The model in sim/releases checks what follows from that.
func TestWhyKept(t *testing.T) {
	const writes = "it writes data"
	mounting := func(m *api.Mount, order api.UpdateConfig_UpdateOrder) *api.ServiceSpec {
		return &api.ServiceSpec{
			Task:   &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: []*api.Mount{m}}}},
			Update: &api.UpdateConfig{Order: order},
		}
	}
	job := func(labels map[string]string) *api.ServiceSpec {
		return &api.ServiceSpec{
			Annotations: &api.Annotations{Labels: labels}, Mode: &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)},
		}
	}
	updated := func(previous, spec *api.ServiceSpec) history.Change {
		return history.Change{Service: &api.Service{Spec: spec, PreviousSpec: previous}}
	}
	both := func(spec *api.ServiceSpec) history.Change { return updated(spec, spec) }
	plain, volume := new(api.ServiceSpec), &api.Mount{Type: api.Mount_VOLUME}
	run := &skepv1.Deployment{Services: []*skepv1.DeploymentService{{Name: "failure_action", HasFailureAction: true}}}
	for name, c := range map[string]struct {
		change history.Change
		want   string
	}{
		"stateless":      {both(plain), ""},
		"removed":        {history.Change{}, "it was removed"},
		"new":            {updated(nil, plain), "it is new"},
		"failure_action": {both(plain), "it has a failure_action"},
		"job":            {both(job(nil)), isJob},
		"rerun":          {both(job(map[string]string{workload.RollbackLabel: history.RollbackRerun})), ""},
		"scheduled":      {both(job(map[string]string{workload.ScheduleLabel: "@daily"})), ""},
		"volume":         {both(mounting(volume, api.UpdateConfig_STOP_FIRST)), writes},
		"former volume":  {updated(mounting(volume, api.UpdateConfig_STOP_FIRST), plain), writes},
		"start-first":    {both(mounting(volume, api.UpdateConfig_START_FIRST)), ""},
		"read-only":      {both(mounting(&api.Mount{Type: api.Mount_VOLUME, Readonly: true}, api.UpdateConfig_STOP_FIRST)), ""},
		"tmpfs":          {both(mounting(&api.Mount{Type: api.Mount_TMPFS}, api.UpdateConfig_STOP_FIRST)), ""},
	} {
		step := &Step{Name: name, Service: c.change.Service, Spec: c.change.Service.GetPreviousSpec(), Writes: true}
		sc, plan := &scope{Request: Request{Commit: &Commit{Run: run}}, s: store.Empty()}, &Plan{Steps: []*Step{step}}
		sc.keepJobs(plan)
		sc.keepWriters(plan)
		var got string
		for _, kept := range plan.Kept {
			got += kept.GetReason()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
