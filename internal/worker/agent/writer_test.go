package agent

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

func writer(id string, desired api.TaskState, edit func(*api.Task)) *api.Task {
	t := task(id, desired)
	t.Spec.GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
	if edit != nil {
		edit(t)
	}
	return t
}

// A node must not start a second writer on the same volume, even if the leader assigns one.
func TestOneWriterInASlot(t *testing.T) {
	newer := func(t *api.Task) { t.SpecVersion = &api.Version{Index: 2} }
	tests := []struct {
		name   string
		second func(*api.Task)
		waits  bool
	}{
		{"a failover", nil, true},
		{"a failover during an update", func(t *api.Task) { newer(t); model.SetTaskLabel(t, workload.ReplacesLabel, "t1") }, true},
		{"a service that was created again", func(t *api.Task) { newer(t); t.ServiceId = "again" }, true},
		{"a start-first update of another task", func(t *api.Task) { newer(t); model.SetTaskLabel(t, workload.StartsBesideLabel, "t0") }, true},
		{"a start-first update", func(t *api.Task) { newer(t); model.SetTaskLabel(t, workload.StartsBesideLabel, "t1") }, false},
		{"a start-first update of an older leader", newer, false},
		{"a canary of a task that has restarted", func(t *api.Task) {
			newer(t)
			model.SetTaskLabel(t, workload.CanaryTaskLabel, "true")
			model.SetTaskLabel(t, workload.StartsBesideLabel, "t0")
		}, false},
		{"another slot", func(t *api.Task) { t.Slot = 11 }, false},
		{"another service", func(t *api.Task) { t.ServiceId, t.ServiceAnnotations = "other", &api.Annotations{Name: "web2"} }, false},
		{"a reader", func(t *api.Task) { t.GetSpec().GetContainer().GetMounts()[0].Readonly = true }, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(r *rig) {
				second := writer("t2", api.TaskState_RUNNING, tt.second)
				r.assign(writer("t1", api.TaskState_RUNNING, nil))
				r.assign(writer("t1", api.TaskState_RUNNING, nil), second)
				if !tt.waits {
					r.want("t2", api.TaskState_RUNNING, 2, 2)
					return
				}
				r.halt()
				r.start()
				r.want("t2", api.TaskState_STARTING, 1, 2)
				if err := r.m.err("t2"); !strings.Contains(err, "waiting for task t1") {
					t.Errorf("the task that waits reports %q", err)
				}
				r.assign(writer("t1", api.TaskState_SHUTDOWN, nil), second)
				r.want("t2", api.TaskState_RUNNING, 1, 2)
			})
		})
	}
}

func TestWritersAssignedTogether(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.assign(writer("t1", api.TaskState_RUNNING, nil), writer("t2", api.TaskState_RUNNING, nil))
		if running, all := r.containers(); running != 1 || all != 2 {
			t.Errorf("%d of %d containers run, want 1 of 2", running, all)
		}
	})
}

// A server that exits with 0 on SIGTERM when its node shuts down must not count as complete, or it would not restart.
func TestTaskStoppedWithItsNodeHasNotCompleted(t *testing.T) {
	inBubble(t, func(r *rig) {
		server := task("t1", api.TaskState_RUNNING)
		server.Spec.GetContainer().Args = []string{"code", "0"}
		r.assign(server)
		r.halt()
		if err := r.engine.Halt(r.Context()); err != nil {
			t.Fatal(err)
		}
		r.start()
		r.want("t1", api.TaskState_FAILED, 0, 1)
		if s := r.m.lastStatus("t1"); !slices.Contains(s.GetReason().GetCodes(), reason.NodeFault) {
			t.Errorf("the status does not name the node as the cause: %v", s)
		}
	})
}
