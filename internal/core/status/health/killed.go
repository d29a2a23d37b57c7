package health

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// killedNote describes a task that a slot has last shut down, if it matches and was killed after its grace period. It
// returns "" if there is none.
func (v *service) killedNote(match func(*api.Task) bool) string {
	for _, s := range v.slots {
		t := s.last(func(t *api.Task) bool { return t.GetStatus().GetState() == api.TaskState_SHUTDOWN && model.Started(t) })
		if t != nil && reason.OfTask(t).Has(reason.Killed) && match(t) {
			return fmt.Sprintf("a task did not exit within %s of its stop signal, and was killed. If its program ignores the signal, "+
				"add `init: true` or set `stop_signal`; if it needs longer, raise `stop_grace_period`", orch.Grace(t))
		}
	}
	return ""
}
