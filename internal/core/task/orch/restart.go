package orch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Grace returns how long a task may take to stop before it is killed.
func Grace(t *api.Task) time.Duration {
	if d := t.GetSpec().GetContainer().GetStopGracePeriod(); d != nil {
		return d.AsDuration()
	}
	return model.DefaultStopGrace
}

// FenceLabel forbids two running tasks in a slot of a service.
const FenceLabel = volumespec.FenceLabel

// fenced reports whether a service forbids two running tasks in a slot.
func fenced(s *api.Service) bool { return volumespec.Fenced(s.GetSpec().GetAnnotations()) }

// fenced reports whether the service is fenced by its label, or by a cluster volume of one of its tasks.
func (w *work) fenced() bool {
	fencedByVolume := func(i *item) bool { return len(i.GetVolumes()) > 0 && !i.stopped() && volumespec.FencedTask(i.Task) }
	return fenced(w.service) || volumespec.HasClusterMount(w.service.GetSpec().GetTask()) && slices.ContainsFunc(w.tasks, fencedByVolume)
}

// nodeLost reports whether what runs on the task's node must be considered dead.
func (w *work) nodeLost(i *item) bool {
	if i.GetNodeId() == "" {
		return false
	}
	return Lost(w.Nodes[i.GetNodeId()])
}

// keepsRunning reports whether a task runs, and need not be replaced at once.
func (w *work) keepsRunning(i *item) bool { return i.running() && !w.mustMove(i) }

// mustMove reports whether a task that should run must be replaced at once: it terminated, or its node is lost, or
// it must leave its node without pacing.
func (w *work) mustMove(i *item) bool {
	if i.stopped() || w.nodeLost(i) {
		return true
	}
	return w.mustLeave(i) && !w.paced(i)
}

func (w *work) restartDelay() time.Duration {
	if d := w.service.GetSpec().GetTask().GetRestart().GetDelay(); d != nil {
		return d.AsDuration()
	}
	return model.DefaultRestartDelay
}

// restartable reports whether the restart policy replaces a task after it terminates.
func (w *work) restartable(s *slot, i *item) bool {
	if w.rollout.GetAbandoned() {
		return false
	}
	if workload.Evicted(i.Task) || i.retried() {
		return true
	}
	if volumespec.UsedFormerMount(i.Task) {
		return false
	}
	complete := i.GetStatus().GetState() == api.TaskState_COMPLETE
	switch model.RestartCondition(i.GetSpec()) {
	case api.RestartPolicy_NONE:
		return false
	case api.RestartPolicy_ON_FAILURE:
		if complete {
			return false
		}
	case api.RestartPolicy_ANY:
		if complete && model.IsJob(w.service.GetSpec()) {
			return false
		}
	}
	most := i.GetSpec().GetRestart().GetMaxAttempts()
	return most == 0 || workload.StopReasonOf(i.Task) != "" || w.attempts(s, i) < most
}

// attemptsAfterAbandon is how often a job is tried after its previous rollout was abandoned. A deployment allows as many.
const attemptsAfterAbandon = 3

// abandonAgain stops a job that fails again after a restart, which has no deployment to do that.
func (w *work) abandonAgain() {
	all, spec := w.rollouts.GetRollouts(), w.service.GetSpec()
	followsAbandoned := len(all) > 1 && all[len(all)-2].GetAbandoned()
	if !followsAbandoned || !workload.RunsToCompletion(spec) || spec.GetTask().GetRestart().GetMaxAttempts() > 0 {
		return
	}
	for _, s := range w.slots(spec.GetGlobal() != nil || spec.GetGlobalJob() != nil) {
		own := slices.DeleteFunc(slices.Clone(s.tasks), func(i *item) bool {
			return !rollout.Owns(w.rollout, i.Task) || i.GetJobIteration().GetIndex() != w.service.GetJobStatus().GetJobIteration().GetIndex()
		})
		if slices.ContainsFunc(own, completedTask) {
			continue
		}
		if len(slices.DeleteFunc(own, func(i *item) bool { return !i.failedOrRejected() })) >= attemptsAfterAbandon {
			rollout.Abandon(w.rollout)
		}
	}
}

// dropAbandonedAttempts removes the tasks of an abandoned rollout that wait for their restart delay.
func (w *work) dropAbandonedAttempts() {
	if !w.rollout.GetAbandoned() {
		return
	}
	for _, s := range w.slots(w.service.GetSpec().GetGlobal() != nil || w.service.GetSpec().GetGlobalJob() != nil) {
		for _, i := range s.live() {
			if before := s.before(i); i.heldBack() && !i.stopped() && before != nil && before.failedOrRejected() {
				w.desire(i, api.TaskState_REMOVE)
			}
		}
	}
}

// attempts counts a slot's restarts at the task's revision within the policy's window, excluding restart delays. The
// window ends when the task exited. For a task that did not exit by itself, it ends when the task was created, so that
// stopping a task does not earn another attempt. The history limit retains enough tasks for the count.
func (w *work) attempts(s *slot, i *item) uint64 {
	var since time.Time
	if window := i.GetSpec().GetRestart().GetWindow(); window != nil && window.AsDuration() > 0 {
		end := w.createdAtSkewAdjusted(i)
		if i.endedItself() {
			end = w.changedAtSkewAdjusted(i)
		}
		// The delay before each attempt does not count. Otherwise a window shorter than the delay would allow
		// unlimited attempts.
		waited := time.Duration(min(i.GetSpec().GetRestart().GetMaxAttempts(), 1<<16)) * w.restartDelay()
		since = end.Add(-window.AsDuration() - waited)
	}
	var count uint64
	var before *item
	extra := backoffs(s.tasks) // of t and the later tasks
	for _, t := range s.tasks {
		at := w.createdAtSkewAdjusted(t).Add(extra)
		extra -= restartdelay.Before(t.Task).Extra()
		if t.gone || !sameRevision(t, i) || workload.MoveFailed(t.Task) != "" {
			continue
		}
		// The first task is not a restart, and nor is one that follows a voluntary stop or repeats a start.
		isRestart := before != nil && workload.StopReasonOf(before.Task) == "" && workload.Moves(t.Task) != before.GetId() && !t.repeatsStart()
		if isRestart && !at.Before(since) {
			count++
		}
		before = t
	}
	return count
}

// sameRevision reports whether two tasks have the same spec version and job iteration.
func sameRevision(a, b *item) bool {
	return a.GetSpecVersion().GetIndex() == b.GetSpecVersion().GetIndex() &&
		a.GetJobIteration().GetIndex() == b.GetJobIteration().GetIndex()
}

// restart replaces the tasks of a slot that ended or must move.
func (w *work) restart(s *slot) {
	w.resolveDuplicates(s, (*item).live)
	w.dropPendingReplacements(s)
	for _, i := range s.live() {
		if !w.mustMove(i) {
			continue
		}
		// A replacement that failed while it was held still waits out the restart delay. Otherwise a task that
		// cannot be prepared would be replaced in a tight loop.
		if i.GetDesiredState() == api.TaskState_READY && i.stopped() && !w.delayOver(s, i) {
			continue
		}
		if last := s.newest(); w.unreachable(i) && completedTask(last) && !w.replaceable(s, last) { // its replacement has done the work
			w.desire(i, api.TaskState_SHUTDOWN)
			continue
		}
		w.release(s, i)
		switch {
		case !w.replaceable(s, i):
		case len(s.live()) > 0:
			w.restartBeside(s, i)
		default:
			w.createReplacement(s, i)
		}
	}
	if newest := s.newest(); newest != nil && len(s.live()) == 0 && workload.Evicted(newest.Task) {
		w.createReplacement(s, newest)
		w.markSwitching(s)
	}
}
