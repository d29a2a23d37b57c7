package orch

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// Seen is when the leader that decides saw what happened to a task, by its own clock. Zero
// means that it happened before this leader began.
type Seen struct {
	Made    time.Time
	Ran     time.Time // when it began to run; also of what ran before this leader began
	Changed time.Time // when it got its observed state
	Stopped time.Time // when it was told to stop
}

// Next returns what a leader that began at a time has seen of a task once it sees a change of
// the task's record, now.
func (s Seen) Next(old, updated *api.Task, began, now time.Time) Seen {
	if old.GetDesiredState() <= api.TaskState_COMPLETE && updated.GetDesiredState() > api.TaskState_COMPLETE {
		s.Stopped = now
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

// UpdateStart returns what to write as the beginning of an update of a service with such tasks:
// the time, or just after the newest of them was made, also where a clock was set back. What is
// made later belongs to the update.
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

// created returns the stamp of when the task was made. It tells which task of a slot is newer,
// and nothing else: create sees to it that it grows, whatever the clocks do.
func created(t *api.Task) time.Time {
	if at := t.GetMeta().GetCreatedAt(); at != nil {
		return at.AsTime()
	}
	return time.Time{}
}

// sinceBefore returns when something happened before a leader began, by that leader's clock. The
// stamp is another clock's: one from the future says no more than that it has happened.
func sinceBefore(began, stamp time.Time) time.Time {
	return began.Add(min(0, stamp.Sub(began)))
}

// made returns when the task was made, by the clock of the leader that decides.
func (w *work) made(i *item) time.Time {
	switch seen := w.Seen[i.GetId()]; {
	case i.old == nil:
		return w.now
	case !seen.Made.IsZero():
		return seen.Made
	default:
		return sinceBefore(w.Began, created(i.Task))
	}
}

// changed returns when the task got its observed state, by the clock of the leader that decides.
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

// heldSince returns since when this leader knows that a task waits for its turn. It compares no
// clocks: what a wait protects may be worth more than the time that a new leader adds to it.
func (w *work) heldSince(i *item) time.Time {
	if at := w.Seen[i.GetId()].Made; !at.IsZero() {
		return at
	}
	if i.old == nil {
		return w.now
	}
	return w.Began
}

// stoppingSince returns since when this leader knows that a task's node has the order to stop it.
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

// nodeSince returns since when a node is as it is, by the clock of the leader that decides.
func (w *work) nodeSince(id string) time.Time {
	if at, ok := w.NodeSince[id]; ok {
		return at
	}
	return w.Began
}

// madeApart returns when the task was made, as made does, but where the stamps are from the future
// they all move back together: what lies between them stays as long as it was.
func (w *work) madeApart(i *item) time.Time {
	if i.old == nil || !w.Seen[i.GetId()].Made.IsZero() {
		return w.made(i)
	}
	return sinceBefore(w.Began, created(i.Task).Add(-w.ahead))
}

// changedApart returns when the task got its observed state, as changed does, but as far from when tasks were made as
// it was.
func (w *work) changedApart(i *item) time.Time {
	if i.old == nil || !w.Seen[i.GetId()].Changed.IsZero() {
		return w.changed(i)
	}
	return sinceBefore(w.Began, model.StatusTime(i.Task).Add(-w.ahead))
}

// measure finds out how far the clock that wrote the stamps was ahead, and the stamp for what the
// plan makes: the time, or just after all that the records say, lest what is newer seem older
// once a clock was set back.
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
