package agent

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

func TestOverlapNeedsMemory(t *testing.T) {
	for name, tt := range map[string]struct {
		free            int64
		optional, waits bool
	}{
		"enough":                {free: 100, optional: true},
		"too little":            {free: 99, optional: true, waits: true},
		"an order in the files": {free: 99},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(r *rig) {
				r.halt()
				r.memory = func(taskID string) (int64, int64, bool) { return 100, tt.free, taskID == "t1" }
				r.start()
				old, fresh := task("t1", api.TaskState_RUNNING), task("t2", api.TaskState_RUNNING)
				if model.SetTaskLabel(fresh, workload.StartsBesideLabel, "t1"); tt.optional {
					model.SetTaskLabel(fresh, workload.OptionalOverlapLabel, "true")
				}
				r.assign(old)
				r.assign(old, fresh)
				if !tt.waits {
					r.want("t2", api.TaskState_RUNNING, 2, 2)
					return
				}
				r.want("t2", api.TaskState_STARTING, 1, 2)
				if err := r.m.err("t2"); !strings.Contains(err, "it uses 100B of memory, and the node has 99B free") {
					t.Errorf("the task that waits reports %q", err)
				}
				removed := model.Clone(fresh)
				removed.DesiredState = api.TaskState_REMOVE
				r.assign(old, removed)
				if state := r.m.lastStatus("t2").GetState(); state != api.TaskState_SHUTDOWN {
					t.Errorf("the removed task is %s", state)
				}
			})
		})
	}
}
