package orch

import (
	"slices"

	"github.com/skep-dev/skep/api"
)

// retries says what a resumed update is waiting for.
type retries struct {
	// pending is set until the target revision has succeeded in the slots where it failed before.
	pending bool
	// exposed is set if such a slot has no running old task.
	exposed bool
}

// retry makes another attempt in the slots where the target revision failed before this update began. This is how an
// update resumes after a pause.
func (w *work) retry(slots []*slot) (r retries) {
	for _, s := range slots {
		if !w.retrying(s) {
			continue
		}
		r.pending, r.exposed = true, r.exposed || w.outdatedBeside(s, nil) == nil
		if len(s.live()) == 0 && !slices.ContainsFunc(s.tasks, w.fromCurrentUpdate) && s.newest().broke() {
			w.create(s) // its restart policy allows no more attempts
		}
	}
	return r
}

// spares reports whether a resumed update skips a slot for now. It risks a running task only in slots where the target
// revision failed before, and only if that revision is not being retried in a slot with no running task to lose.
func (w *work) spares(r retries, s *slot) bool {
	return s.running() && (r.exposed || r.pending && !w.retrying(s))
}

// retrying reports whether the target revision failed in a slot before this update began, and has neither succeeded
// nor failed there since.
func (w *work) retrying(s *slot) bool {
	if !w.updating() || w.config().GetFailureAction() == api.UpdateConfig_CONTINUE {
		return false
	}
	succeeded := func(i *item) bool {
		return !w.dirty(i) && i.GetStatus().GetState() == api.TaskState_RUNNING && w.due(w.changed(i).Add(w.monitor()))
	}
	for _, i := range slices.Backward(s.tasks) {
		switch {
		case w.dirty(i), completedTask(i), w.fromCurrentUpdate(i) && i.broke():
			return false
		case i.broke(): // a former canary can be older than the task that failed
			return (len(s.live()) > 0 || i == s.newest()) && !slices.ContainsFunc(s.live(), succeeded)
		case succeeded(i):
			return false
		}
	}
	return false
}

// broke reports whether a task failed or was rejected.
func (i *item) broke() bool { return i.endedItself() && !completedTask(i) }
