package agent

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

func TestKillAfterTheGracePeriodIsReported(t *testing.T) {
	for script, killed := range map[string]bool{"ignore": true, "stop in 9s": false, "code 137": false} {
		inBubble(t, func(r *rig) {
			scripted := func(desired api.TaskState) *api.Task {
				t1 := task("t1", desired)
				t1.GetSpec().GetContainer().Command = []string{script}
				return t1
			}
			r.assign(scripted(api.TaskState_RUNNING))
			r.assign(scripted(api.TaskState_SHUTDOWN))
			time.Sleep(time.Minute)
			r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
			if s := r.m.lastStatus("t1"); reason.OfStatus(s).Has(reason.Killed) != killed || s.GetErr() != "" {
				t.Errorf("%s: %v", script, s)
			}
		})
	}
}

// The task that it replaces stops only for a prepared one.
func TestImpossibleTaskIsNotPrepared(t *testing.T) {
	inBubble(t, func(r *rig) {
		t1 := task("t1", api.TaskState_READY)
		t1.GetSpec().GetContainer().Sysctls = map[string]string{"vm.max_map_count": "262144"}
		r.assign(t1)
		r.want("t1", api.TaskState_REJECTED, 0, 0)
	})
}
