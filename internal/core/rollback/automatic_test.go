package rollback

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestWhyKept checks which services AfterFailure leaves alone. The model in sim/releases checks what follows from that.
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
		change       history.Change
		base, newest string // by the swarm's defaults
	}{
		"stateless":      {both(plain), "", ""},
		"removed":        {history.Change{}, "it was removed", "it was removed"},
		"new":            {updated(nil, plain), "it is new", "it is new"},
		"failure_action": {both(plain), "it has a failure_action", "it has a failure_action"},
		"job":            {both(job(nil)), isJob, isJob},
		"rerun":          {both(job(map[string]string{workload.RollbackLabel: history.RollbackRerun})), "", ""},
		"scheduled":      {both(job(map[string]string{workload.ScheduleLabel: "@daily"})), isJob, ""},
		"volume":         {both(mounting(volume, api.UpdateConfig_STOP_FIRST)), writes, writes},
		"former volume":  {updated(mounting(volume, api.UpdateConfig_STOP_FIRST), plain), writes, writes},
		"start-first":    {both(mounting(volume, api.UpdateConfig_START_FIRST)), writes, ""},
		"read-only":      {both(mounting(&api.Mount{Type: api.Mount_VOLUME, Readonly: true}, api.UpdateConfig_STOP_FIRST)), "", ""},
		"tmpfs":          {both(mounting(&api.Mount{Type: api.Mount_TMPFS}, api.UpdateConfig_STOP_FIRST)), "", ""},
	} {
		for defaults, want := range map[string]string{releasedefaults.Base: c.base, releasedefaults.Newest: c.newest} {
			tx := store.Begin(store.Empty(), 1, time.Time{})
			if err := tx.RaiseLevel(rand.Reader, feature.LevelNewest, "9.1.0"); err != nil {
				t.Fatal(err)
			}
			if err := releasedefaults.Set(tx, rand.Reader, defaults); err != nil {
				t.Fatal(err)
			}
			c.change.Name = name
			if got := whyKept(tx.Snapshot(), c.change, run); got != want {
				t.Errorf("%s, with the defaults of %s: got %q, want %q", name, defaults, got, want)
			}
		}
	}
}
