package orch

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// Seen records when the current leader observed a task's events, by its own clock. A zero time means that the event
// happened before this leader took over.
type Seen struct {
	Made     time.Time
	Ran      time.Time // when it started running; also set if that predates this leader
	Changed  time.Time // when its observed state last changed
	Stopped  time.Time // when its desired state changed to stop it
	Switched time.Time // when it got or lost workload.InactiveLabel
}

// Next returns s updated for a change to the task's record, observed at now by a leader that took over at began.
func (s Seen) Next(old, updated *api.Task, began, now time.Time) Seen {
	if old.GetDesiredState() <= api.TaskState_COMPLETE && updated.GetDesiredState() > api.TaskState_COMPLETE {
		s.Stopped = now
	}
	if old != nil && workload.Inactive(old) != workload.Inactive(updated) {
		s.Switched = now
	}
	before, after := old.GetStatus().GetState(), updated.GetStatus().GetState()
	if before == after {
		return s
	}
	if before == api.TaskState_RUNNING && s.Ran.IsZero() {
		s.Ran = cmp.Or(s.Changed, sinceBefore(began, model.StatusTime(old)))
	}
	if after == api.TaskState_RUNNING {
		s.Ran = now
	}
	s.Changed = now
	return s
}

// UpdateStart returns the start time to record for an update of a service with these tasks: now, or just after the
// newest task's creation time if that is later, as it is after the clock was set back.
func UpdateStart(tasks iter.Seq[*api.Task], now time.Time) time.Time {
	var newest time.Time
	for t := range tasks {
		if at := created(t); at.After(newest) {
			newest = at
		}
	}
	if !newest.Before(now) {
		return newest.Add(1)
	}
	return now
}

// created returns the task's creation timestamp. It is only reliable for ordering the tasks of a slot: create keeps it
// increasing regardless of clock changes.
func created(t *api.Task) time.Time {
	if at := t.GetMeta().GetCreatedAt(); at != nil {
		return at.AsTime()
	}
	return time.Time{}
}

// sinceBefore converts the timestamp of an event that predates a leader to that leader's clock. The timestamp comes
// from another clock, so one in the future shows only that the event has happened, and is clamped to began.
func sinceBefore(began, stamp time.Time) time.Time {
	return began.Add(min(0, stamp.Sub(began)))
}

// createdAt returns when the task was created, by the current leader's clock.
func (w *work) createdAt(i *item) time.Time {
	switch seen := w.Seen[i.GetId()]; {
	case i.old == nil:
		return w.now
	case !seen.Made.IsZero():
		return seen.Made
	default:
		return sinceBefore(w.Began, created(i.Task))
	}
}

// changed returns when the task's observed state last changed, by the current leader's clock.
func (w *work) changed(i *item) time.Time {
	switch seen := w.Seen[i.GetId()]; {
	case i.old == nil:
		return w.now
	case !seen.Changed.IsZero():
		return seen.Changed
	default:
		return sinceBefore(w.Began, model.StatusTime(i.Task))
	}
}

// heldSince returns when this leader first saw the task being held. It does not compare clocks: the safety that the
// wait provides matters more than the delay that a leader change adds to it.
func (w *work) heldSince(i *item) time.Time {
	if at := w.Seen[i.GetId()].Made; !at.IsZero() {
		return at
	}
	if i.old == nil {
		return w.now
	}
	return w.Began
}

// stoppingSince returns the earliest time at which this leader knows that the task's node was asked to stop it.
func (w *work) stoppingSince(i *item) time.Time {
	if i.old.GetDesiredState() <= api.TaskState_COMPLETE {
		return w.now
	}
	return later(w.Seen[i.GetId()].Stopped, w.nodeSince(i.GetNodeId()))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// nodeSince returns when a node entered its current state, by the current leader's clock.
func (w *work) nodeSince(id string) time.Time {
	if at, ok := w.NodeSince[id]; ok {
		return at
	}
	return w.Began
}

// createdAtSkewAdjusted is like made, but shifts all timestamps back by the same amount if some are in the future, which
// preserves the intervals between them.
func (w *work) createdAtSkewAdjusted(i *item) time.Time {
	if i.old == nil || !w.Seen[i.GetId()].Made.IsZero() {
		return w.createdAt(i)
	}
	return sinceBefore(w.Began, created(i.Task).Add(-w.ahead))
}

// changedAtSkewAdjusted is like changed, but applies the same shift as createdAtSkewAdjusted.
func (w *work) changedAtSkewAdjusted(i *item) time.Time {
	if i.old == nil || !w.Seen[i.GetId()].Changed.IsZero() {
		return w.changed(i)
	}
	return sinceBefore(w.Began, model.StatusTime(i.Task).Add(-w.ahead))
}

// measure determines how far ahead the clock that wrote the stored timestamps was, and chooses the timestamp for new
// records: the current time, or just after the latest stored timestamp, so that records stay in order after the clock
// was set back.
func (w *work) measure() {
	if w.Began.IsZero() {
		w.Began = w.now
	}
	if w.Clock.IsZero() {
		w.Clock = w.now
	}
	if at := w.Service.GetUpdateStatus().GetStartedAt(); at != nil && at.AsTime().After(w.Clock) {
		w.Clock = at.AsTime()
	}
	w.Clock = UpdateStart(slices.Values(w.Tasks), w.Clock)
	for _, t := range w.Tasks {
		if w.Seen[t.GetId()].Made.IsZero() {
			w.ahead = max(w.ahead, created(t).Sub(w.Began))
		}
	}
}
