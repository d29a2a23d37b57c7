package orch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides when a rollout has succeeded.

// complete ends the replacement of tasks once the last ones have run for the monitor period, and the nodes route to
// them. If the failure action has judged them, that is the rollout's success.
func (w *work) complete(slots []*slot) {
	if !w.monitored(slots) || !w.allRouted() {
		return
	}
	rollout.Complete(w.rollout, w.Clock)
	if w.config().GetFailureAction() != api.UpdateConfig_CONTINUE && !workload.RunsOnce(w.service.GetSpec()) &&
		slices.ContainsFunc(slots, w.hasRun) {
		rollout.Succeed(w.rollout)
	}
}

// converge gives the verdict on a rollout that has no task to replace, such as that of a new service: it succeeds when all
// slots have run, and the nodes route to them. Its template is stable as soon as one has run, if others cannot.
func (w *work) converge(slots []*slot) {
	if phase := w.rollout.GetPhase(); phase != rollout.Pending && phase != rollout.Monitoring {
		return
	}
	w.waitFor(skepv1.RolloutWait_CODE_UNSPECIFIED, "")
	var first, last time.Time
	all, impaired := true, false
	for _, s := range slots {
		if at := w.runAt(s); at.IsZero() {
			all, impaired = false, impaired || refused(s.newest()) || slices.ContainsFunc(s.tasks, (*item).failedOrRejected)
		} else {
			first, last = model.Earlier(first, at), later(last, at)
		}
	}
	if all && w.due(last) && w.allRouted() {
		rollout.Succeed(w.rollout)
		return
	}
	w.noteFirstFailure(slots)
	mayBecomeStable := impaired && !w.rollout.GetStable()
	if mayBecomeStable && !first.IsZero() && w.due(first) {
		rollout.MarkStable(w.rollout)
	}
}

// hasRun reports whether a slot has shown that the current template runs.
func (w *work) hasRun(s *slot) bool {
	at := w.runAt(s)
	return !at.IsZero() && w.due(at)
}

// runAt returns when a slot will have shown that the current template runs, or zero if it has no task that can.
func (w *work) runAt(s *slot) time.Time {
	for _, i := range slices.Backward(s.tasks) {
		switch {
		case w.dirty(i):
		case model.Finished(i.Task), completedTask(i) && w.restartDelay() >= model.PeriodicDelay:
			return w.now
		case i.failedOrRejected():
			return time.Time{}
		case i.live() && workload.Ready(i.Task) && !workload.RunsOnce(w.service.GetSpec()):
			return w.monitorEnd(i)
		case i.live() && model.RestartCondition(i.GetSpec()) != api.RestartPolicy_ANY: // an earlier success belongs to an earlier rollout
			return time.Time{}
		}
	}
	return time.Time{}
}

// noteFirstFailure records a failure of a rollout to which no failure action applies.
func (w *work) noteFirstFailure(slots []*slot) {
	if w.rollout.GetCause() != nil {
		return
	}
	once := workload.RunsToCompletion(w.service.GetSpec())
	for _, s := range slots {
		for _, i := range s.tasks {
			if !w.inRollout(i) || !i.failedOrRejected() {
				continue
			}
			if failedItsRun := once && !diedWithNode(i); failedItsRun || w.failed(i) {
				rollout.NoteFailure(w.rollout, w.cause(skepv1.RolloutCause_CODE_TASK_FAILED, i, ""))
				return
			}
		}
	}
}

// awaitsSlots reports whether an unfinished rollout has no slot in which it could show that its template runs, and must
// wait for one. A rollout that begins while no task is wanted does not: it succeeds.
func (w *work) awaitsSlots(slots []*slot) bool {
	if len(slots) > 0 {
		rollout.ObserveSlots(w.rollout)
		return false
	}
	if rollout.Finished(w.rollout) || w.paused() {
		return false
	}
	switch {
	case slices.ContainsFunc(w.tasks, (*item).live):
		w.waitFor(skepv1.RolloutWait_CODE_NODES, "waiting for a node that is ready and active")
	case w.rollout.GetStable():
		return false
	case rollout.NeedsSlots(w.rollout), slices.ContainsFunc(w.tasks, w.inRollout),
		w.rollout.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_NO_TASKS:
		w.waitFor(skepv1.RolloutWait_CODE_NO_TASKS, "no task is wanted, and it continues when one is")
	default:
		return false
	}
	return true
}

// judgeJob gives the verdict on the rollout of a job: it succeeds when the current iteration has completed.
func (w *work) judgeJob() {
	if rollout.Finished(w.rollout) || w.rollout == nil {
		return
	}
	rollout.Complete(w.rollout, w.Clock) // the rollback of a job replaces no task
	spec := w.service.GetSpec()
	slots := w.slots(spec.GetGlobalJob() != nil)
	done, open := uint64(0), false
	for _, s := range slots {
		switch {
		case slices.ContainsFunc(s.tasks, completedTask):
			done++
		case slices.ContainsFunc(s.tasks, wantedJobTask), s.newest().failedOrRejected():
			open = true
		}
	}
	if !open && done >= spec.GetReplicatedJob().GetTotalCompletions() {
		rollout.Succeed(w.rollout)
		return
	}
	w.noteFirstFailure(slots)
}

// judgeRuns returns the changes to the rollout of a scheduled job. It has no verdict until the job has been due.
func judgeRuns(v View, now time.Time) []model.Change {
	w := newWork(v, now)
	w.loadRollouts()
	switch rollout.Complete(w.rollout, w.Clock); { // as in judgeJob
	case w.rollout == nil, rollout.Finished(w.rollout):
	case slices.ContainsFunc(w.tasks, func(i *item) bool { return w.inRollout(i) && completedTask(i) }):
		rollout.Succeed(w.rollout)
	default:
		w.noteFirstFailure([]*slot{{tasks: w.tasks}})
	}
	return w.rolloutChanges(nil)
}
