package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Rollout describes the progress of a service towards its current spec.
type Rollout struct {
	// Wanted is the number of tasks that are to run or complete.
	Wanted int
	// Running counts the slots served by a task of the current spec, including those about to be removed. Completed
	// counts those whose task succeeded and is not restarted soon, and Succeeded those in which any task succeeded.
	Running, Completed, Succeeded int
	// Old counts the tasks of an earlier spec that still serve.
	Old int
	// Stopping counts the tasks of removed slots that still run on a node that is not down.
	Stopping int
	// Updating is set while an update or a rollback runs.
	Updating bool
	// Waiting is the state of the task that is furthest behind, with its error or progress.
	Waiting string
	// Unschedulable is the reason why no node can run a task, or "" if no task is unschedulable.
	Unschedulable string
	// GaveUp is a failed task that the restart policy does not replace, or nil.
	GaveUp *api.Task
	// UpdateFailure is the error of the task that paused the update or rolled it back.
	UpdateFailure string
	// Failures are the failed tasks of the current release, oldest first.
	Failures []*api.Task
}

// RolloutOf returns the progress of a service towards its current spec.
func RolloutOf(state *store.Snapshot, record *api.Service, now time.Time) Rollout {
	e := &evaluation{Input: Input{State: state}, now: now}
	v := e.service(record)
	r := Rollout{Wanted: int(v.total), Updating: v.updating(), UpdateFailure: v.update.failure}
	var slowest *api.Task
	for _, s := range slices.Concat(v.slots, v.surplus) {
		e.countTasks(record, s, &r)
		current := e.current(record, s.task)
		switch next := e.incoming(record, s); {
		case current && s.state == serving:
			r.Running++
		case current && (s.state == completed || s.state == sleeping):
			r.Completed++
		case s.state == gaveUp && hasFailed(s.task):
			r.GaveUp = s.task
		case wanted(next) && next.GetStatus().GetState() < api.TaskState_RUNNING && e.current(record, next):
			status := next.GetStatus()
			if status.GetState() == api.TaskState_PENDING && status.GetErr() != "" {
				r.Unschedulable = status.GetErr()
			}
			// Among tasks in the same state, one with an error is preferred.
			if slowest == nil || cmp.Or(cmp.Compare(status.GetState(), slowest.GetStatus().GetState()),
				cmp.Compare(slowest.GetStatus().GetErr(), status.GetErr())) < 0 {
				slowest = next
			}
		}
	}
	if slowest != nil {
		r.Waiting = model.StateName(slowest.GetStatus().GetState())
		if err := slowest.GetStatus().GetErr(); err != "" {
			r.Waiting += ": " + err
		} else if message := slowest.GetStatus().GetMessage(); strings.HasPrefix(message, r.Waiting+": ") { // image pull progress
			r.Waiting = message
		}
	}
	for t := range state.TasksByService(record.GetId()) {
		started := t.GetStatus().GetState() >= api.TaskState_STARTING && !ended(t)
		if started && t.GetDesiredState() == api.TaskState_REMOVE && !isDown(state.Node(t.GetNodeId())) {
			r.Stopping++
		}
	}
	slices.SortStableFunc(r.Failures, func(a, b *api.Task) int { return created(a).Compare(created(b)) })
	return r
}

// countTasks adds the outcomes of a slot's tasks to a rollout. A task that ended before another spec took its slot
// belongs to an earlier release, even if the service has returned to the same spec.
func (e *evaluation) countTasks(v *api.Service, s *slot, r *Rollout) {
	earlier, success := false, false
	for _, t := range slices.Backward(s.tasks) {
		current := e.current(v, t)
		switch earlier = earlier || !current; {
		case !current && e.serves(t):
			r.Old++
		case earlier:
		case hasFailed(t):
			r.Failures = append(r.Failures, t)
		case succeeded(t):
			success = true
		}
	}
	if success {
		r.Succeeded++
	}
}
