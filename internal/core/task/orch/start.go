package orch

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

const (
	// StopTimeout is how long a replacement waits for its predecessor to stop, beyond the grace period. After that, the
	// node is assumed to have failed to stop it.
	StopTimeout = time.Minute
	// sharedStorageDelay is how long a node is down before a task that writes to storage is started elsewhere,
	// besides the restart delay. Docker declares a node down up to 11 s later than Skep does, and applications on
	// shared storage are tuned to that.
	sharedStorageDelay = 11 * time.Second
)

// startHeld starts a slot's held tasks once they are allowed to start.
func (w *work) startHeld(s *slot, to api.TaskState) {
	for _, i := range s.live() {
		awaitsStart := i.heldBack() && !i.stopped() && !w.enginePrepares(i)
		if awaitsStart && w.startable(s, i) && w.fitsQuota(i) {
			w.desire(i, to)
		}
	}
}

// enginePrepares reports whether a Docker Engine is preparing a task. It cancels that work when the task changes, and
// Engine 29 can then reject the task instead of trying again.
func (w *work) enginePrepares(i *item) bool {
	state := i.GetStatus().GetState()
	return state >= api.TaskState_ASSIGNED && state < api.TaskState_READY && model.Foreign(w.Nodes[i.GetNodeId()].GetDescription())
}

// admitStarted ends the hold of the tasks that have started nevertheless, as their nodes report after a state restore. The
// other rules rely on a held task not running.
func (w *work) admitStarted() {
	to := api.TaskState_RUNNING
	if model.IsJob(w.service.GetSpec()) {
		to = api.TaskState_COMPLETE
	}
	for _, i := range w.tasks {
		if i.heldBack() && model.Started(i.Task) && !i.stopped() {
			w.desire(i, to)
		}
	}
}

// fitsQuota reports whether the stack's quota has room for a held task next to the tasks that are still running. It
// waits for terminating tasks with the same timeout as for those in its own slot.
func (w *work) fitsQuota(i *item) bool {
	if w.Headroom == nil {
		return true
	}
	if !w.asked {
		w.headroom, w.asked = nil, true
		if t := w.Headroom(); t != nil {
			w.headroom = new(*t)
		}
	}
	t := w.headroom
	if t == nil {
		return true
	}
	if t.Tasks > 0 {
		t.Tasks--
		return true
	}
	since, wait, passing := w.heldSince(i), t.Grace, t.Passing
	for _, own := range w.tasks {
		if own.mayRun() && own.GetDesiredState() > api.TaskState_COMPLETE && !w.nodeLost(own) {
			since, wait, passing = later(since, w.stoppingSince(own)), max(wait, Grace(own.Task)), passing+1
		}
	}
	if passing == 0 || w.due(since.Add(wait+StopTimeout)) {
		return true
	}
	w.note(i.GetId(), "waits for tasks of its stack to stop, because starting now would exceed the stack's limit")
	return false
}

// startable reports whether a held task may start: its restart delay has elapsed, and no other task in its slot blocks
// it.
func (w *work) startable(s *slot, i *item) bool {
	if !w.delayOver(s, i) || w.awaitsOverlapCheck(i) {
		return false
	}
	if w.fenced() {
		return w.exclusiveInSlot(s, i)
	}
	for _, t := range s.tasks {
		switch {
		case t == i || !t.mayRun() || w.nodeLost(t):
		case t.heldBack() || t.live() && w.startsFirst(i):
		case t.live() || !w.due(w.stoppingSince(t).Add(Grace(t.Task)+StopTimeout)):
			w.note(i.GetId(), "waits for task %s to stop", t.GetId())
			return false
		}
	}
	return !volumespec.HasWritableMount(i.GetSpec()) || w.onlyWriter(s, i)
}

// delayOver reports whether a task's restart delay is over, or does not apply.
func (w *work) delayOver(s *slot, i *item) bool {
	before := s.before(i)
	return before == nil || !w.endedBefore(before, i) || w.due(w.changed(before).Add(w.restartDelay()+w.backoff(i)))
}

// conflictingTasks returns the other tasks of i's slot that have not terminated. They include tasks that are being
// removed, and those of a removed service with the same name.
func (w *work) conflictingTasks(s *slot, i *item) []*item {
	var list []*item
	for _, tasks := range [...][]*item{s.tasks, w.leaving[s.key()]} {
		for _, t := range tasks {
			active := t.live() && !t.stopped() || t.mayRun()
			if t != i && !t.heldBack() && active {
				list = append(list, t)
			}
		}
	}
	return list
}

// exclusiveInSlot reports whether no other task of a fenced slot, and no command of its service, runs or is meant to. That
// includes tasks on lost nodes, until their leases have expired.
func (w *work) exclusiveInSlot(s *slot, i *item) bool {
	conflicting := w.conflictingTasks(s, i)
	for _, t := range w.Commands {
		if c := (&item{Task: t, old: t}); c.mayRun() || !c.stopped() && t.GetDesiredState() <= api.TaskState_COMPLETE {
			conflicting = append(conflicting, c)
		}
	}
	for _, t := range conflicting {
		if !w.expired(t) {
			w.note(i.GetId(), "waits until task %s on node %s is known to have stopped", t.GetId(), t.GetNodeId())
			return false
		}
	}
	return true
}

// onlyWriter reports whether the other writers in its slot allow a task with a writable mount to start. There is no
// timeout after which it starts next to a writer on the same node. Nodes enforce this too, but Docker Engines and
// older versions do not.
func (w *work) onlyWriter(s *slot, i *item) bool {
	for _, t := range w.conflictingTasks(s, i) {
		switch {
		case t.live() && w.startsFirst(i):
		case i.GetNodeId() == "": // it may be placed on the node of t
			return false
		case i.GetNodeId() == t.GetNodeId(), !w.nodeLost(t) && t.GetDesiredState() <= api.TaskState_COMPLETE:
			w.note(i.GetId(), "waits for task %s to stop, as both write to the same mounts", t.GetId())
			return false
		case w.nodeLost(t) && !w.due(w.nodeSince(t.GetNodeId()).Add(sharedStorageDelay+w.restartDelay())):
			w.note(i.GetId(), "waits for node %s to return, as task %s may still write to the same storage", t.GetNodeId(), t.GetId())
			return false
		}
	}
	return true
}

// before returns the task that had the slot before i.
func (s *slot) before(i *item) *item {
	var last *item
	for _, t := range s.tasks {
		if t == i {
			return last
		}
		if !t.gone {
			last = t
		}
	}
	return last
}

// endedBefore reports whether a task had exited by itself when its successor was created, so that the restart delay
// applies. The delay does not apply if the task was shut down, if its node was lost or drained or could not start it,
// or if the task is outdated and its successor is not. Timestamps alone cannot distinguish these cases, so the state is
// checked too: a task that is shut down may stop at the very instant its successor is created.
func (w *work) endedBefore(i, successor *item) bool {
	exitedFirst := i.endedItself() && !w.changed(i).After(w.createdAt(successor))
	if !exitedFirst || i.retried() || w.nodeDrained(i) || w.nodeLost(i) {
		return false
	}
	return !w.dirty(i) || w.dirty(successor)
}
