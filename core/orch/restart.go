package orch

import (
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// Grace returns how long a task may take to stop before it is killed.
func Grace(t *api.Task) time.Duration {
	if d := t.GetSpec().GetContainer().GetStopGracePeriod(); d != nil {
		return d.AsDuration()
	}
	return model.DefaultStopGrace
}

// FenceLabel forbids two running tasks in a slot of a service.
const FenceLabel = model.FenceLabel

// fenced reports whether a service forbids two running tasks in a slot.
func fenced(s *api.Service) bool { return model.Fenced(s.GetSpec().GetAnnotations()) }

// nodeLost reports whether what runs on the task's node must be considered dead.
func (w *work) nodeLost(i *item) bool {
	if i.GetNodeId() == "" {
		return false
	}
	return Lost(w.Nodes[i.GetNodeId()])
}

func (w *work) nodeDrained(i *item) bool {
	n := w.Nodes[i.GetNodeId()]
	return n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN
}

// mustMove reports whether a task that should run cannot go on where it is.
func (w *work) mustMove(i *item) bool {
	return i.stopped() || w.nodeLost(i) || w.nodeDrained(i)
}

func (w *work) restartDelay() time.Duration {
	if d := w.service.GetSpec().GetTask().GetRestart().GetDelay(); d != nil {
		return d.AsDuration()
	}
	return model.DefaultRestartDelay
}

// restartable reports whether the restart policy wants a task replaced after it ended.
func (w *work) restartable(s *slot, i *item) bool {
	if model.Evicted(i.Task) {
		return true
	}
	policy := i.GetSpec().GetRestart()
	condition := model.DefaultRestartCondition
	if policy != nil {
		condition = policy.GetCondition()
	}
	complete := i.GetStatus().GetState() == api.TaskState_COMPLETE
	switch condition {
	case api.RestartPolicy_NONE:
		return false
	case api.RestartPolicy_ON_FAILURE:
		if complete {
			return false
		}
	case api.RestartPolicy_ANY:
		if complete && isJob(w.service) {
			return false
		}
	}
	most := policy.GetMaxAttempts()
	return most == 0 || w.attempts(s, i) < most
}

// attempts counts the replacements that a slot has had for the task's revision, within
// the policy's window, restart delays aside, before the task ended. For one that did not end on its own that is
// when it was made, lest stopping it gives it another attempt. The history limit keeps
// enough of them.
func (w *work) attempts(s *slot, i *item) uint64 {
	var since time.Time
	if window := i.GetSpec().GetRestart().GetWindow(); window != nil && window.AsDuration() > 0 {
		end := w.madeApart(i)
		if i.endedItself() {
			end = w.changedApart(i)
		}
		// What was waited before each attempt does not count, or a window that is shorter
		// than the delay would allow attempts for ever.
		waited := time.Duration(min(i.GetSpec().GetRestart().GetMaxAttempts(), 1<<16)) * w.restartDelay()
		since = end.Add(-window.AsDuration() - waited)
	}
	var count uint64
	first := true
	for _, t := range s.tasks {
		if t.gone || !sameRevision(t, i) {
			continue
		}
		if first { // the first is no replacement
			first = false
			continue
		}
		if !w.madeApart(t).Before(since) {
			count++
		}
	}
	return count
}

// sameRevision reports whether two tasks were made for the same spec, and run of a job.
func sameRevision(a, b *item) bool {
	return a.GetSpecVersion().GetIndex() == b.GetSpecVersion().GetIndex() &&
		a.GetJobIteration().GetIndex() == b.GetJobIteration().GetIndex()
}

// restart replaces the tasks of a slot that ended or must move.
func (w *work) restart(s *slot) {
	w.reunite(s, (*item).live)
	w.dropStandIns(s)
	for _, i := range s.live() {
		if !w.mustMove(i) {
			continue
		}
		// A replacement that failed before it was its turn waits for its turn, or a
		// task that cannot be prepared would be replaced without any delay.
		if i.GetDesiredState() == api.TaskState_READY && i.stopped() && !w.delayOver(s, i) {
			continue
		}
		again := w.replaceable(s, i)
		w.release(s, i)
		if !again || len(s.live()) > 0 {
			continue
		}
		w.succeed(s, i)
	}
	if newest := s.newest(); newest != nil && len(s.live()) == 0 && model.Evicted(newest.Task) {
		w.succeed(s, newest)
	}
}

// succeed creates the replacement of a task. If a paused update has not come to the slot, it has the revision that ran
// there: a crash or a lost node is no reason to try what has failed elsewhere.
func (w *work) succeed(s *slot, i *item) {
	t := w.create(s).Task
	if w.service.GetUpdateStatus().GetState() != api.UpdateStatus_PAUSED || !w.dirty(i) ||
		!slices.ContainsFunc(s.tasks, func(o *item) bool { return model.Started(o.Task) && sameRevision(o, i) }) {
		return
	}
	t.Spec, t.SpecVersion, t.LogDriver = i.GetSpec(), i.GetSpecVersion(), i.GetLogDriver()
	t.Endpoint = &api.Endpoint{Spec: i.GetEndpoint().GetSpec()}
	// These labels decide about placement, and change without new tasks.
	labels := map[string]string{}
	maps.Copy(labels, i.GetServiceAnnotations().GetLabels())
	for _, key := range [...]string{model.StayLabel, model.OutwardLabel} {
		delete(labels, key)
		if value, ok := t.GetServiceAnnotations().GetLabels()[key]; ok {
			labels[key] = value
		}
	}
	t.ServiceAnnotations = &api.Annotations{Name: t.GetServiceAnnotations().GetName(), Labels: labels}
}
