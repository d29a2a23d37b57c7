package orch

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/model"
)

// monitorMargin extends a monitor period that would end before the next batch begins.
const monitorMargin = time.Second

// RolledBackBecause precedes a cause that no failed task may show. The cause stays in the message of the completed
// rollback.
const RolledBackBecause = "update rolled back because "

// update rolls the tasks in slots to the service's current revision in batches, and maintains the service's update
// status. All its state is in the store: the tasks of the new revision that were created since the update began show
// its progress. It reports whether it rolled the service's spec back, in which case the caller must start over.
func (w *work) update(slots []*slot) (rolledBack bool) {
	var dirty []*slot
	if !w.paused() {
		dirty = w.begin(slots)
	}
	if w.updating() && w.judge(slots, len(dirty)) {
		return true
	}
	if w.paused() {
		w.note(w.ServiceID, "%s", w.service.GetUpdateStatus().GetMessage())
		w.halt(slots)
		return false
	}
	retries := w.retry(slots)
	if len(dirty) > 0 {
		w.advance(slots, dirty, retries)
	}
	w.reportBlocked(slots)
	// The only remaining step may have been to stop an old task next to a running one.
	if w.updating() && !retries.pending && !slices.ContainsFunc(dirty, w.slotDirty) {
		w.complete(slots)
	}
	return false
}

// begin returns the slots that have a task to replace, and marks an update as in progress if there are any.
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
	if len(dirty) > 0 && w.service.GetUpdateStatus() == nil {
		w.editService().UpdateStatus = &api.UpdateStatus{
			State:     api.UpdateStatus_UPDATING,
			StartedAt: timestamppb.New(w.Clock),
			Message:   "update in progress",
		}
	}
	return dirty
}

func (w *work) paused() bool {
	state := w.service.GetUpdateStatus().GetState()
	return state == api.UpdateStatus_PAUSED || state == api.UpdateStatus_ROLLBACK_PAUSED
}

// updating reports whether an update or rollback is in progress.
func (w *work) updating() bool {
	state := w.service.GetUpdateStatus().GetState()
	return state == api.UpdateStatus_UPDATING || state == api.UpdateStatus_ROLLBACK_STARTED
}

// config returns the update or rollback settings that currently apply.
func (w *work) config() *api.UpdateConfig {
	c := w.service.GetSpec().GetUpdate()
	if state := w.service.GetUpdateStatus().GetState(); state == api.UpdateStatus_ROLLBACK_STARTED ||
		state == api.UpdateStatus_ROLLBACK_PAUSED {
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
	return w.config().GetOrder() == api.UpdateConfig_START_FIRST && !w.fenced()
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
	return len(s.live()) > 0 && w.keeper(s) == nil && last != nil && last.stopped() && !completedTask(last) && !w.restartable(s, last)
}

// lastAttempt returns the newest task that the current update has created in a slot, or nil.
func (w *work) lastAttempt(s *slot) *item {
	for _, i := range slices.Backward(s.tasks) {
		if !i.gone && w.fromCurrentUpdate(i) {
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

// fromCurrentUpdate reports whether a task was created by the current update.
func (w *work) fromCurrentUpdate(i *item) bool {
	u := w.service.GetUpdateStatus()
	return i.GetSpecVersion().GetIndex() == w.service.GetSpecVersion().GetIndex() &&
		!created(i.Task).Before(u.GetStartedAt().AsTime())
}

// finished reports whether the new task of a start-first update has completed and will not be restarted.
func (w *work) finished(s *slot) bool {
	last := w.lastAttempt(s)
	return last != nil && completedTask(last) && !w.restartable(s, last)
}

// judge applies the update's failure action: it may pause the update or roll it back. It reports whether the service's
// spec changed.
func (w *work) judge(slots []*slot, dirty int) (rolledBack bool) {
	config := w.config()
	if config.GetFailureAction() == api.UpdateConfig_CONTINUE {
		return false
	}
	rollback := w.service.GetUpdateStatus().GetState() == api.UpdateStatus_ROLLBACK_STARTED
	var failures int
	var culprit *item
	total := dirty
	for _, s := range slots {
		mine := false
		if fresh, _ := w.stranded(s); fresh != nil && !rollback {
			failures++
			culprit = fresh
		}
		for _, i := range s.tasks {
			if !w.fromCurrentUpdate(i) {
				continue
			}
			mine = true
			if w.failed(i) || w.neverReady(i) {
				failures++
				culprit = i
			}
		}
		if mine && !w.slotDirty(s) {
			total++
		}
	}
	if failures == 0 || float32(failures)/float32(max(total, 1)) <= config.GetMaxFailureRatio() {
		return false
	}
	s := w.editService()
	reason := "due to failure or early termination of task " + culprit.GetId()
	if w.neverReady(culprit) {
		reason = fmt.Sprintf("because task %s did not become ready within %s", culprit.GetId(), startTimeout)
	} else if !culprit.stopped() {
		reason = "as the old task has ended, and the new one cannot start: " + culprit.GetStatus().GetErr()
	}
	switch {
	case rollback:
		s.UpdateStatus.State = api.UpdateStatus_ROLLBACK_PAUSED
		s.UpdateStatus.Message = "rollback paused " + reason
	case config.GetFailureAction() == api.UpdateConfig_ROLLBACK && s.GetPreviousSpec() != nil:
		w.rollBack("update rolled back " + reason)
		return true
	default:
		s.UpdateStatus.State = api.UpdateStatus_PAUSED
		s.UpdateStatus.Message = "update paused " + reason
	}
	return false
}

// rollBack returns the service to its previous spec.
func (w *work) rollBack(message string) {
	s := w.editService()
	s.UpdateStatus.State, s.UpdateStatus.Message = api.UpdateStatus_ROLLBACK_STARTED, message
	s.Spec, s.SpecVersion = autoscale.Keep(s.GetSpec(), s.GetPreviousSpec()), s.PreviousSpecVersion
	s.PreviousSpec, s.PreviousSpecVersion = nil, nil
	if s.SpecVersion == nil {
		s.SpecVersion = &api.Version{}
	}
}

// setMessage changes the message of the update status.
func (w *work) setMessage(message string) {
	if w.service.GetUpdateStatus().GetMessage() != message {
		w.editService().UpdateStatus.Message = message
	}
}

// advance works on dirty slots, as many as the parallelism allows.
func (w *work) advance(slots, dirty []*slot, r retries) {
	config := w.config()
	free := len(slots)
	if p := config.GetParallelism(); p > 0 && p < uint64(free) {
		free = int(p)
	}
	first := w.startFirst()
	if beside := w.roomBeside(slots); first && beside == 0 {
		first, w.crowded = false, noLimit
	} else if first {
		free = min(free, beside)
	}
	for _, s := range slots {
		if w.busy(s) || w.inMove(s) {
			free--
		}
	}
	free += w.hopeless(slots)
	// Tasks that are to move go first, so that a drain does not wait for the whole update.
	var displaced, others []*slot
	for _, s := range dirty {
		switch {
		case s.move != nil: // its replacement has started
		case slices.ContainsFunc(s.tasks, w.displacedLive):
			displaced = append(displaced, s)
		default:
			others = append(others, s)
		}
	}
	for _, s := range slices.Concat(displaced, others) {
		if keep := w.keeper(s); keep != nil {
			w.settle(s, keep)
			continue
		}
		// A retry next to a still-running old task belongs to a step that is already in progress. A slot that is not
		// serving has no availability to protect. Neither needs a free place in the batch.
		switch {
		case w.finished(s):
			w.shutdown(s)
		case slices.ContainsFunc(s.tasks, w.fromCurrentUpdate) || w.idle(s):
			w.replace(s, first)
		case free > 0 && !w.spares(r, s):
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

// busy reports whether a slot's update is under way: none of its new tasks is conclusive yet, or the first became so
// less than the delay ago.
func (w *work) busy(s *slot) bool {
	var mine, arrived bool
	var at time.Time
	for _, i := range s.tasks {
		if !w.fromCurrentUpdate(i) {
			continue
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
	return mine && (slices.ContainsFunc(s.live(), w.fromCurrentUpdate) || w.slotDirty(s))
}

// keeper returns the task of the target revision that a slot should keep, if any.
func (w *work) keeper(s *slot) *item {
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

// complete marks an update as completed once its last tasks have run for the monitor period.
func (w *work) complete(slots []*slot) {
	if !w.monitored(slots) {
		return
	}
	s := w.editService()
	s.UpdateStatus.CompletedAt = timestamppb.New(w.Clock)
	if s.UpdateStatus.State == api.UpdateStatus_ROLLBACK_STARTED {
		s.UpdateStatus.State = api.UpdateStatus_ROLLBACK_COMPLETED
		message := "rollback completed"
		if cause, ok := strings.CutPrefix(s.UpdateStatus.Message, RolledBackBecause); ok {
			cause, _, _ = strings.Cut(cause, reasonMark)
			message += ", because " + cause
		}
		s.UpdateStatus.Message = message
		return
	}
	s.UpdateStatus.State = api.UpdateStatus_COMPLETED
	s.UpdateStatus.Message = "update completed"
}
