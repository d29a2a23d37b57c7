package orch

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

// This file moves healthy tasks to other nodes, for drains, constraints, rebalancing and affinity. A move follows the
// service's update settings, and shares their parallelism with updates. Until the replacement takes over, it is set
// aside, so that the other rules see a slot with one task.

const (
	// startTimeout is how long a replacement or a canary may take to become ready.
	startTimeout = 10 * time.Minute
	// TargetCooldown is how long rebalancing avoids a node after a move of the same service to it has failed.
	TargetCooldown = time.Hour
)

const waitsForOthers = "it waits for other tasks of the service, by update_config.parallelism"

// A move is a task and its replacement, which has not taken over yet.
type move struct{ from, to *item }

// displaced reports whether a task is to move. One whose data moves with it is left to core/storage/transfers.
func (w *work) displaced(i *item) bool {
	return w.mustLeave(i) && !volumespec.MovesData(w.service.GetSpec().GetAnnotations(), i.GetSpec()) || workload.MoveTo(i.Task) != ""
}

// rebalanced reports whether a task is to move only because another node is better. Such a move is abandoned if it
// cannot proceed; the others wait.
func (w *work) rebalanced(i *item) bool {
	target := workload.MoveTo(i.Task)
	return target != "" && target != workload.AnyNode && !w.mustLeave(i)
}

// moveConfig returns the settings of moves.
func (w *work) moveConfig() *api.UpdateConfig {
	return cmp.Or(w.service.GetSpec().GetUpdate(), model.DefaultUpdate())
}

// continueMoves finds the moves in progress, and completes or abandons those that are due.
func (w *work) continueMoves(slots []*slot) {
	for _, s := range slots {
		w.findMove(s)
	}
	if !slices.ContainsFunc(slots, func(s *slot) bool { return s.move != nil }) {
		return
	}
	w.countAvailability(slots)
	for _, s := range slots {
		if s.move != nil {
			w.continueMove(s)
		}
	}
}

// findMove sets aside a slot's pending replacement, and the records of those that failed.
func (w *work) findMove(s *slot) {
	if !slices.ContainsFunc(s.tasks, func(i *item) bool { return workload.Moves(i.Task) != "" }) {
		return
	}
	for _, i := range slices.Clone(s.tasks) {
		from := s.find(workload.Moves(i.Task))
		sourceLive := from != nil && from.live()
		switch {
		case workload.MoveFailed(i.Task) != "":
			s.forgetEnded(i)
		case !i.live() || workload.Moves(i.Task) == "":
		case sourceLive && !w.mustMove(from):
			s.move = &move{from, i}
			s.setAside(i)
		case i.GetNodeId() != "" && i.GetStatus().GetState() < api.TaskState_ASSIGNED, // its target may never accept it
			sourceLive && from.endedItself() && !w.restartable(s, from):
			w.discard(s, i)
		}
	}
}

// continueMove takes the next step of a slot's move.
func (w *work) continueMove(s *slot) {
	from, to := s.move.from, s.move.to
	obstacle := w.obstacleTo(workload.StoppedForMove, w.moveConfig())
	switch {
	case !w.displaced(from), w.mustLeave(to), w.updates(s) && !model.Started(to.Task):
		w.cancelMove(s)
	case to.stopped(), w.nodeLost(to), w.rebalanced(from) && refused(to),
		!refused(to) && !w.prepared(to) && w.due(w.heldSince(to).Add(startTimeout)):
		w.failMove(s)
	case refused(to) && w.drainGivesUp(from, to),
		to.GetStatus().GetState() == api.TaskState_NEW && lacksAddress(to, from) && obstacle == noObstacle:
		w.finishMove(s)
	case !w.prepared(to):
		if workload.Replaces(to.Task) == "" && to.heldBack() && w.fitsQuota(to) {
			w.desire(to, api.TaskState_RUNNING)
		}
		w.noteReplacement(from, to)
	case !to.heldBack():
		hasProven := w.due(w.changed(to).Add(min(monitorOf(w.moveConfig()), proofTime)))
		if hasProven && !w.awaitsRouting(to) {
			w.finishMove(s)
		} else {
			w.noteMove(from, "its replacement has just started")
		}
	case obstacle == noObstacle || !workload.Ready(from.Task):
		w.finishMove(s)
	case w.rebalanced(from):
		w.cancelMove(s)
	case obstacle != tooFewReady:
		w.noteMove(from, waitsForOthers)
	case workload.MovesStartFirst(w.service.GetSpec()) && w.room() == 0:
		w.noteBlockedMove(from, "%s keeps it running, and the stack's limit has no room for a second task: see `skep limit ls`",
			w.minReadyLabel())
	default:
		w.noteBlockedMove(from, "%s keeps it running: stopping it first would leave too few ready tasks", w.minReadyLabel())
	}
}

// prepared reports whether a replacement can take over: it is ready, or only waits for the old task to stop.
func (w *work) prepared(to *item) bool {
	if to.heldBack() {
		return workload.Replaces(to.Task) != "" && to.GetStatus().GetState() == api.TaskState_READY && !w.preparedOnFaultyNode(to)
	}
	return workload.Ready(to.Task)
}

// finishMove stops the old task, and makes the replacement the slot's task.
func (w *work) finishMove(s *slot) {
	s.restore(s.move.to)
	w.stop(s, s.move.from, workload.StoppedForMove)
	s.move = nil
}

// cancelMove removes the replacement as if it had never been there.
func (w *work) cancelMove(s *slot) {
	if w.rebalanced(s.move.from) {
		w.label(s.move.from, workload.MoveToLabel, "")
	}
	s.restore(s.move.to)
	w.discard(s, s.move.to)
	s.move = nil
}

// failMove stops the replacement, and keeps it as the record of the failure. The old task keeps serving.
func (w *work) failMove(s *slot) {
	from, to := s.move.from, s.move.to
	target := workload.AnyNode
	if w.rebalanced(from) {
		target = workload.MoveTo(from.Task)
		w.label(from, workload.MoveToLabel, "")
	}
	w.label(to, workload.MoveFailedLabel, target)
	w.desire(to, api.TaskState_SHUTDOWN)
	s.restore(to)
	s.forgetEnded(to)
	s.move = nil
}

// updates reports whether an update is going to replace a slot's task, which makes a move unnecessary. Its result must not
// depend on which tasks restart has excluded: a move would be begun after that, and canceled before it, forever.
func (w *work) updates(s *slot) bool {
	present := slices.DeleteFunc(slices.Clone(s.tasks), func(i *item) bool {
		return i.gone || i.GetDesiredState() > api.TaskState_RUNNING || w.unreachable(i)
	})
	if w.paused() || w.canary != nil {
		return false
	}
	outdated := len(present) > 1 || slices.ContainsFunc(present, w.dirty)
	return outdated && !w.exhausted(s)
}

// beginMoves adds replacements for displaced tasks, as many as the parallelism allows.
func (w *work) beginMoves(slots []*slot) {
	waiting := func(s *slot) bool { return s.move == nil && slices.ContainsFunc(s.tasks, w.displacedLive) }
	if !slices.ContainsFunc(slots, waiting) {
		return
	}
	free := len(slots)
	if p := w.moveConfig().GetParallelism(); p > 0 && p < uint64(free) {
		free = int(p)
	}
	for _, s := range slots {
		if w.inMove(s) || w.updating() && w.busy(s) {
			free--
		}
	}
	for _, s := range slots {
		if !waiting(s) {
			continue
		}
		live := s.live()
		from := live[slices.IndexFunc(live, w.displaced)]
		switch failed := s.lastFailedMove(); {
		case w.rebalanced(from) && w.Nodes[workload.MoveTo(from.Task)] != nil && !model.TakesTasks(w.Nodes[workload.MoveTo(from.Task)]):
			w.label(from, workload.MoveToLabel, "") // its target has gone since the request
		case len(live) > 1 || w.updates(s):
			w.noteMove(from, "the update of the service replaces it")
		case from.GetStatus().GetState() != api.TaskState_RUNNING:
			w.noteMove(from, "it is still starting")
		case failed != nil && !w.due(w.changed(failed).Add(max(w.restartDelay(), model.DefaultRestartDelay))):
			w.noteMove(from, "its last replacement failed (%s), and another one follows", progress(failed))
		case free <= 0:
			w.noteMove(from, waitsForOthers)
		default:
			w.beginMove(s, from, workload.MovesStartFirst(w.service.GetSpec()) && w.roomBeside(slots) > 0)
			free--
		}
	}
}

func (w *work) displacedLive(i *item) bool { return i.live() && w.displaced(i) }

// beginMove adds the replacement of a task. It has the same revision.
func (w *work) beginMove(s *slot, from *item, startFirst bool) {
	to := w.add(s)
	if w.dirty(from) {
		inherit(to.Task, from)
	}
	if w.rebalanced(from) {
		to.NodeId = workload.MoveTo(from.Task)
	}
	model.SetTaskLabel(to.Task, workload.MovesLabel, from.GetId())
	if startFirst {
		model.SetTaskLabel(to.Task, workload.StartsBesideLabel, from.GetId())
		if w.fitsQuota(to) {
			w.desire(to, api.TaskState_RUNNING)
		}
	} else {
		model.SetTaskLabel(to.Task, workload.ReplacesLabel, from.GetId())
	}
	s.move = &move{from, to}
	s.setAside(to)
	w.noteReplacement(from, to)
}

// inMove reports whether a slot counts against the parallelism because of a move: the replacement has not taken over,
// did so less than the delay ago, or has left the slot without a ready task.
func (w *work) inMove(s *slot) bool {
	if s.move != nil {
		return true
	}
	for _, i := range slices.Backward(s.tasks) {
		switch {
		case workload.Moves(i.Task) == "" || workload.MoveFailed(i.Task) != "":
		case i.live() && workload.Ready(i.Task):
			return !w.due(w.changed(i).Add(w.moveConfig().GetDelay().AsDuration()))
		default:
			// A task that was shut down has been replaced by an update or another move, which count by themselves.
			shutDown := !i.live() && !i.endedItself()
			return !shutDown && !w.ready(s) && !w.due(w.createdAt(i).Add(startTimeout))
		}
	}
	return false
}

// lastFailedMove returns the newest replacement in a slot that failed, or nil.
func (s *slot) lastFailedMove() *item {
	var last *item
	for _, i := range slices.Concat(s.aside, s.tasks) {
		if workload.MoveFailed(i.Task) != "" && (last == nil || created(i.Task).After(created(last.Task))) {
			last = i
		}
	}
	return last
}

// roomBeside returns how many more tasks the stack's quota allows beside those that run in the slots.
func (w *work) roomBeside(slots []*slot) int {
	room := w.room()
	if w.Most == nil {
		return room
	}
	for _, s := range slots {
		for _, i := range s.aside {
			if i.GetDesiredState() <= api.TaskState_RUNNING && workload.Replaces(i.Task) == "" {
				room--
			}
		}
	}
	return max(0, room)
}

// noteMove says why a task has not moved yet.
func (w *work) noteMove(from *item, format string, args ...any) {
	w.notes = append(w.notes, model.Note{Subject: from.GetId(), Text: fmt.Sprintf(format, args...), Move: true})
}

// noteBlockedMove is noteMove for a cause that does not end by itself.
func (w *work) noteBlockedMove(from *item, format string, args ...any) {
	w.noteMove(from, format, args...)
	w.notes[len(w.notes)-1].Blocked = true
}

// noteReplacement says that a task waits for its replacement.
func (w *work) noteReplacement(from, to *item) {
	w.noteMove(from, "its replacement is %s", progress(to))
	w.notes[len(w.notes)-1].Blocked = to.because(reason.NoSuitableNode)
}

func (w *work) minReadyLabel() string {
	return fmt.Sprintf("%s=%d", workload.MinReadyLabel, workload.MinReady(w.service.GetSpec().GetAnnotations()))
}

// progress describes the state of a task, with its error.
func progress(i *item) string {
	state := model.StateName(i.GetStatus().GetState())
	if err := i.GetStatus().GetErr(); err != "" {
		return state + ": " + err
	}
	return state
}
