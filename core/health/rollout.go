package health

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
)

// maxFailures bounds the failures that a rollout lists.
const maxFailures = 10

// rollout returns how far the current spec of a service has come.
func (e *evaluation) rollout(v *service) *skepv1.Rollout {
	r := &skepv1.Rollout{Wanted: v.total, UpdateFailure: v.update.failure}
	var slowest *api.Task
	var failures []*api.Task
	for _, s := range v.slots {
		for _, t := range s.tasks {
			if hasFailed(t) && e.current(v.record, t) {
				failures = append(failures, t)
			}
		}
		current := e.current(v.record, s.task)
		switch next := s.tasks[len(s.tasks)-1]; {
		case current && s.state == serving:
			r.Running++
		case current && (s.state == completed || s.state == sleeping):
			r.Completed++
		case s.state == gaveUp:
			r.GaveUp = failureText(s.task)
		case wanted(next) && next.GetStatus().GetState() < api.TaskState_RUNNING && e.current(v.record, next):
			status := next.GetStatus()
			if status.GetState() == api.TaskState_PENDING && status.GetErr() != "" {
				r.Unschedulable = status.GetErr()
			}
			if slowest == nil || cmp.Or(cmp.Compare(status.GetState(), slowest.GetStatus().GetState()), cmp.Compare(slowest.GetStatus().GetErr(), status.GetErr())) < 0 {
				slowest = next
			}
		}
	}
	if slowest != nil {
		r.Waiting = model.StateName(slowest.GetStatus().GetState())
		if err := slowest.GetStatus().GetErr(); err != "" {
			r.Waiting += ": " + err
		}
	}
	slices.SortStableFunc(failures, func(a, b *api.Task) int { return model.StatusTime(a).Compare(model.StatusTime(b)) })
	for _, t := range failures[max(0, len(failures)-maxFailures):] {
		r.Failures = append(r.Failures, &skepv1.TaskFailure{TaskId: t.GetId(), Text: failureText(t), CreatedAt: t.GetMeta().GetCreatedAt()})
	}
	return r
}

func failureText(t *api.Task) string {
	return "task " + model.StateName(t.GetStatus().GetState()) + ": " + endOf(t)
}
