package orch

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file resumes a rollout that has failed: its failed slots must run before it risks another task.

// retries says what a resumed rollout is waiting for.
type retries struct {
	// slots are the failed slots that have not run since.
	slots []*slot
	// exposed is set if one of them has no running old task.
	exposed bool
	// missing is a failed slot that has been scaled away, or nil.
	missing *slot
}

// retry makes another attempt in the rollout's failed slots, and sets w.retries. dirty are the slots yet to be updated.
func (w *work) retry(slots, dirty []*slot) {
	w.retries = retries{}
	if !w.updating() {
		return
	}
	// A slot whose new task has not run may get its old one back, with that task's node.
	updated := len(dirty) == 0 && !slices.ContainsFunc(slots, func(s *slot) bool { return len(s.live()) > 0 && !s.running() })
	for _, ref := range slices.Clone(w.rollout.GetFailedSlots()) {
		failed := &slot{number: ref.GetNumber(), node: ref.GetNodeId()}
		at := slices.IndexFunc(slots, func(s *slot) bool { return s.key() == failed.key() })
		switch {
		case w.config().GetFailureAction() == api.UpdateConfig_CONTINUE, at >= 0 && w.hasRun(slots[at]), at < 0 && updated:
			rollout.SetSlotFailed(w.rollout, ref, false)
		case at >= 0:
			w.retrySlot(slots[at])
		case w.startFirst() && len(dirty) > 0: // another slot can try without losing its task
			rollout.SetSlotFailed(w.rollout, ref, false)
			rollout.SetSlotFailed(w.rollout, dirty[0].ref(), true)
			w.retrySlot(dirty[0])
		case w.retries.missing == nil:
			w.retries.missing = failed
		}
	}
}

func (w *work) retrySlot(s *slot) {
	w.retries.slots = append(w.retries.slots, s)
	w.retries.exposed = w.retries.exposed || w.outdatedBeside(s, nil) == nil
	for _, i := range s.live() {
		if counted(i.Task) && !i.stopped() && i.GetStatus().GetState() < api.TaskState_RUNNING {
			w.desire(i, api.TaskState_SHUTDOWN) // it had not started in time
		}
	}
	if newest := s.newest(); len(s.live()) == 0 && counted(newest.Task) {
		w.create(s) // its restart policy allows no more attempts
	}
}

// pending reports whether a failed slot has yet to run.
func (r retries) pending() bool { return len(r.slots) > 0 || r.missing != nil }

// skipsSlot reports whether a resumed rollout leaves a slot alone for now. It risks a running task only in a failed slot,
// and only if it is not being retried in one with no running task to lose.
func (w *work) skipsSlot(s *slot) bool {
	othersRetry := w.retries.pending() && !slices.Contains(w.retries.slots, s)
	return s.running() && (w.retries.exposed || othersRetry)
}

// resumesIn reports whether the rollout has been resumed, and a slot has yet to show that it no longer fails there.
func (w *work) resumesIn(s *slot) bool {
	return w.updating() && slices.ContainsFunc(w.rollout.GetFailedSlots(), func(ref *skepv1.RolloutSlot) bool {
		return s.key() == slotKey{ref.GetNumber(), ref.GetNodeId()}
	})
}
