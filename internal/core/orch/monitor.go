package orch

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model"
)

// This file decides whether a task of an update has succeeded or failed.

// watched reports whether a running update still counts this task's failure.
func (w *work) watched(i *item) bool {
	return w.service != nil && w.updating() && w.fromCurrentUpdate(i) && w.failed(i) &&
		w.config().GetFailureAction() != api.UpdateConfig_CONTINUE
}

// failed reports whether a task of the update exited within the monitor period. Exit code 0 is not a failure if the
// restart policy asks for one successful run.
func (w *work) failed(i *item) bool {
	if !i.endedItself() || completedTask(i) && runsOnce(i.Task) || rebooted(i) {
		return false
	}
	end := w.changed(i)
	if since := w.Seen[i.GetId()].Ran; !since.IsZero() {
		return end.Sub(since) <= w.monitor()
	}
	// The leader never saw the task running. If it has already been replaced, it was evaluated at that time.
	handled := i.old != nil && i.old.GetDesiredState() > api.TaskState_RUNNING
	return !handled || end.Sub(w.made(i)) <= w.monitor()
}

// rebooted reports whether a task ended because its node restarted, and is certain to be replaced.
func rebooted(i *item) bool {
	policy := i.GetSpec().GetRestart()
	return lifecycle.NodeFault(i.GetStatus().GetErr()) &&
		(policy == nil || policy.GetCondition() != api.RestartPolicy_NONE && policy.GetMaxAttempts() == 0)
}

// conclusive reports whether a task of the update shows if the revision works: it runs, has failed, or has outlasted
// the monitor period. A task that was interrupted, as by a volume move, a drain or a reboot, does not. Nor does an exit
// that was reported after an outage of the node, because it may have happened much earlier.
func (w *work) conclusive(i *item) bool {
	switch {
	case !i.endedItself():
		return i.live() && i.GetStatus().GetState() >= api.TaskState_RUNNING || w.neverReady(i)
	case w.failed(i), completedTask(i) && runsOnce(i.Task):
		return true
	default:
		return !rebooted(i) && !w.nodeSince(i.GetNodeId()).After(w.made(i))
	}
}

// neverReady reports whether a task's readiness probe has not succeeded in time.
func (w *work) neverReady(i *item) bool {
	return i.GetStatus().GetState() == api.TaskState_STARTING && i.GetDesiredState() == api.TaskState_RUNNING &&
		i.GetServiceAnnotations().GetLabels()[model.ReadyLabel] != "" && w.due(later(w.changed(i), w.Began).Add(startTimeout))
}

// runsOnce reports whether a task is not restarted after it has completed.
func runsOnce(t *api.Task) bool {
	policy := t.GetSpec().GetRestart()
	return policy != nil && policy.GetCondition() != api.RestartPolicy_ANY
}
