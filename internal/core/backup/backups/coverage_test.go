package backups_test

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func mounting(sources ...string) *api.Service {
	return fixture.Service("s", "db", fixture.WithLabel(volumespec.BackupLabel, "@daily"), fixture.WithContainer(func(c *api.ContainerSpec) {
		for _, source := range sources {
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: "/" + source})
		}
	}))
}

func TestGapsWithoutARecord(t *testing.T) {
	service := mounting("data")
	for state, want := range map[api.TaskState]int{api.TaskState_PREPARING: 0, api.TaskState_RUNNING: 1} {
		task := fixture.Task("t", "s", 1, api.TaskState_RUNNING, state)
		task.NodeId, task.Spec = "n1", service.GetSpec().GetTask()
		s := fixture.NewState(t, model.Clone(service), task).View()
		if got := backups.Warnings(s, service.GetSpec()); len(got) != want {
			t.Errorf("with a task that is %s: %q", state, got)
		}
		if got := backups.Warnings(s, mounting("other").GetSpec()); len(got) != 0 {
			t.Errorf("for a volume that no task has mounted: %q", got)
		}
	}
}

func TestRestorable(t *testing.T) {
	for name, tt := range map[string]struct {
		mounts, want []string
		named, err   string
	}{
		"same":           {mounts: []string{"a", "b-{{.Task.Slot}}"}, want: []string{"a", "b-1"}},
		"added":          {mounts: []string{"a", "b-1", "c"}, want: []string{"a", "b-1"}},
		"removed":        {mounts: []string{"a"}, want: []string{"a"}},
		"one renamed":    {mounts: []string{"a", "c"}, err: "volume b-1, which service db does not mount"},
		"other is named": {mounts: []string{"a", "c"}, named: "a", want: []string{"a"}},
		"all renamed":    {mounts: []string{"c"}, named: "c", err: "volume a, b-1, which"},
	} {
		t.Run(name, func(t *testing.T) {
			s := fixture.NewState(t, mounting(tt.mounts...)).View()
			got, err := backups.Restorable(s, &skepv1.Slot{Service: "db", Slot: 1}, &skepv1.VolumeBackup{Volumes: []string{"a", "b-1"}}, tt.named)
			if wantError(t, err, tt.err); !slices.Equal(got, tt.want) {
				t.Errorf("restores %q, want %q", got, tt.want)
			}
		})
	}
}
