package orch

import (
	"math"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// monitorMargin extends a monitor period that would end before the next batch begins.
const monitorMargin = time.Second

// update rolls the tasks in slots to the service's current revision in batches, and advances its rollout. It reports
// whether it rolled the service's spec back, in which case the caller must start over.
func (w *work) update(slots []*slot) (rolledBack bool) {
	w.endRefusedOverlaps(slots)
	if w.awaitsSlots(slots) {
		return false
	}
	var dirty []*slot
	if !w.paused() {
		dirty = w.begin(slots)
	}
	if rollout.Replacing(w.rollout) && (w.judge(slots, len(dirty)) || w.judgeRoutes(slots)) {
		return true
	}
	if w.verdictDeferred {
		return false
	}
	if w.paused() {
		w.note(w.ServiceID, "%s", rollout.Message(w.rollout))
		w.reduceWhilePaused(slots)
		return false
	}
	w.retry(slots, dirty)
	if len(w.retries.slots) > 0 { // a retry may have changed them
		dirty = slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return !w.slotDirty(s) })
	}
	if len(dirty) > 0 {
		w.advance(slots, dirty)
	}
	w.reportBlocked(slots)
	// The only remaining step may have been to stop an old task next to a running one.
	if w.updating() && !w.retries.pending() && !slices.ContainsFunc(dirty, w.slotDirty) {
		w.complete(slots)
	}
	w.converge(slots)
	return false
}

// begin returns the slots that have a task to replace, and begins the rollout if there are any.
func (w *work) begin(slots []*slot) []*slot {
	var dirty []*slot
	for _, s := range slots {
		switch {
		case !w.outdated(s):
		case w.exhausted(s):
			w.note(w.ServiceID, "slot %d keeps its old task: the restart policy allows no further attempt at a new one", s.number)
		default:
			dirty = append(dirty, s)
		}
	}
	if len(dirty) > 0 {
		rollout.Begin(w.rollout, w.canary != nil, w.Clock)
	}
	return dirty
}

// config returns the update or rollback settings that currently apply.
func (w *work) config() *api.UpdateConfig {
	c := w.service.GetSpec().GetUpdate()
	if rollout.IsRollback(w.rollout) && rollout.Replacing(w.rollout) {
		c = w.service.GetSpec().GetRollback()
	}
	if c == nil {
		return model.DefaultUpdate()
	}
	return c
}

// monitor returns how long a task must run to count as a success.
func (w *work) monitor() time.Duration { return monitorOf(w.config()) }

func monitorOf(config *api.UpdateConfig) time.Duration {
	m, delay := model.DefaultUpdateMonitor, config.GetDelay().AsDuration()
	if d := config.GetMonitor(); d != nil {
		m = d.AsDuration()
	}
	if delay >= m {
		return delay + monitorMargin
	}
	return m
}

// startFirst reports whether a slot's new task starts before the old one stops. Fenced services always stop first,
// regardless of the configured order.
func (w *work) startFirst() bool {
	return (w.config().GetOrder() == api.UpdateConfig_START_FIRST || w.overlapsByDefault()) && !w.fenced()
}

// slotDirty reports whether a slot has a task to replace and attempts left to do so.
func (w *work) slotDirty(s *slot) bool { return w.outdated(s) && !w.exhausted(s) }

// outdated reports whether a slot has more than one current task, or one of an older revision.
func (w *work) outdated(s *slot) bool {
	current := s.current()
	return len(current) > 1 || len(current) == 1 && w.dirty(current[0])
}

// exhausted reports whether a slot keeps its old task because the new task of a start-first update has used up its
// restart attempts.
func (w *work) exhausted(s *slot) bool {
	last := w.lastAttempt(s)
	onlyOldTasks := len(s.live()) > 0 && w.targetTask(s) == nil
	lastFailed := last != nil && last.stopped() && !completedTask(last)
	if !onlyOldTasks || !lastFailed || w.restartable(s, last) {
		return false
	}
	retried := counted(last.Task) && w.resumesIn(s)
	return !retried
}

// lastAttempt returns the newest task that the current update has created in a slot, or nil.
func (w *work) lastAttempt(s *slot) *item {
	for _, i := range slices.Backward(s.tasks) {
		if !i.gone && w.inRollout(i) {
			return i
		}
	}
	return nil
}

// current returns the tasks that an update looks at: those meant to run, or the last
// one in a slot that has finished.
func (s *slot) current() []*item {
	if live := s.live(); len(live) > 0 {
		return live
	}
	if newest := s.newest(); newest != nil {
		return []*item{newest}
	}
	return nil
}

// finished reports whether the new task of a start-first update has completed and will not be restarted.
func (w *work) finished(s *slot) bool {
	last := w.lastAttempt(s)
	return last != nil && completedTask(last) && !w.restartable(s, last)
}

// advance works on dirty slots, as many as the parallelism and the availability check allow.
func (w *work) advance(slots, dirty []*slot) {
	first, beside := w.startFirst(), w.roomBeside(slots)
	if first && beside == 0 {
		first = false
		rollout.FallBackToStopFirst(w.rollout, skepv1.Rollout_STOP_FIRST_QUOTA)
	}
	// Slots that do not serve go first. Tasks that are to move follow, so that a drain does not wait for the whole update.
	var down, displaced, others []*slot
	for _, s := range dirty {
		if keep := w.targetTask(s); keep != nil && s.move == nil {
			if w.stopOthers(s, keep); w.targetTask(s) != nil {
				continue
			}
		}
		switch {
		case s.move != nil: // its replacement has started
		case !w.ready(s):
			down = append(down, s)
		case slices.ContainsFunc(s.tasks, w.displacedLive):
			displaced = append(displaced, s)
		default:
			others = append(others, s)
		}
	}
	free := len(slots)
	if p := w.config().GetParallelism(); p > 0 && p < uint64(free) {
		free = int(p)
	}
	if first {
		free = min(free, beside)
	}
	for _, s := range slots {
		if w.busy(s) || w.inMove(s) {
			free--
		}
	}
	free += w.unschedulableSlots(slots)
	for _, s := range slices.Concat(down, displaced, others) {
		// A retry next to a still-running old task belongs to a step that is already in progress. A slot that is not
		// serving has no availability to protect. Neither needs a free place in the batch.
		started := slices.ContainsFunc(s.tasks, w.inRollout) || w.idle(s)
		batchFull := !started && free <= 0
		switch {
		case w.finished(s):
			w.shutdown(s)
		case batchFull, !first && !w.mayStopFirst(s), !started && w.skipsSlot(s):
		case started:
			w.replace(s, first)
		default:
			w.replace(s, first)
			free--
		}
	}
}

// room returns how many tasks the stack's quota allows in addition to one per slot.
func (w *work) room() int {
	if w.Most == nil {
		return math.MaxInt
	}
	return max(0, int(min(*w.Most, math.MaxInt32))-w.places)
}

// serving returns the slot's live task with the most advanced state. A start-first task runs next to only this task,
// not next to leftovers of superseded updates.
func (s *slot) serving() *item {
	var best *item
	for _, i := range s.live() {
		if state := i.GetStatus().GetState(); state <= api.TaskState_RUNNING &&
			(best == nil || state > best.GetStatus().GetState()) {
			best = i
		}
	}
	return best
}

// busy reports whether a slot's update is under way: none of its new tasks is conclusive yet, the first became so
// less than the delay ago, or a node does not route to one yet.
func (w *work) busy(s *slot) bool {
	var mine, arrived bool
	var at time.Time
	for _, i := range s.tasks {
		if !w.inRollout(i) {
			continue
		}
		if w.awaitsRouting(i) {
			return true
		}
		mine = true
		if w.conclusive(i) {
			arrived = true
			at = model.Earlier(at, w.changed(i))
		}
	}
	if arrived {
		return !w.due(at.Add(w.config().GetDelay().AsDuration()))
	}
	return mine && (slices.ContainsFunc(s.live(), w.inRollout) || w.slotDirty(s))
}

// targetTask returns the task of the target revision that a slot should keep, if any.
func (w *work) targetTask(s *slot) *item {
	var keep *item
	for _, i := range s.live() {
		if w.dirty(i) {
			continue
		}
		if keep == nil || i.GetDesiredState() >= keep.GetDesiredState() {
			keep = i
		}
	}
	return keep
}
