package orch

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

// This file decides whether a task of an update has succeeded or failed.

// failed reports whether a task of the update exited within the monitor period. Exit code 0 is not a failure if the
// restart policy asks for one successful run.
func (w *work) failed(i *item) bool {
	if !i.endedItself() || model.Finished(i.Task) || diedWithNode(i) || i.retried() {
		return false
	}
	end := w.changed(i)
	if since := w.Seen[i.GetId()].Ran; !since.IsZero() {
		// An exit after an outage is inconclusive, but there may be no replacement to monitor instead.
		if back := w.nodeSince(i.GetNodeId()); !alwaysReplaced(i) && !end.Before(back) {
			since = later(since, back)
		}
		return end.Sub(later(since, w.activeSince(i))) <= w.monitor()
	}
	// The leader never saw the task running. If it has already been replaced, it was evaluated at that time.
	handled := i.old != nil && i.old.GetDesiredState() > api.TaskState_RUNNING
	return !handled || end.Sub(w.createdAt(i)) <= w.monitor()
}

// diedWithNode reports whether a task ended because its node restarted or lost its lease, and is certain to be
// replaced.
func diedWithNode(i *item) bool {
	return i.because(reason.NodeFault) && alwaysReplaced(i)
}

// alwaysReplaced reports whether the restart policy replaces a failed task however often that happens.
func alwaysReplaced(i *item) bool {
	return model.RestartCondition(i.GetSpec()) != api.RestartPolicy_NONE && i.GetSpec().GetRestart().GetMaxAttempts() == 0
}

// conclusive reports whether a task of the update shows if the revision works: it runs, has failed, or has outlasted
// the monitor period. A task that was interrupted, as by a volume move, a drain or a reboot, does not. Nor does an exit
// that was reported after an outage of the node, because it may have happened much earlier.
func (w *work) conclusive(i *item) bool {
	switch {
	case !i.endedItself():
		return i.live() && i.GetStatus().GetState() >= api.TaskState_RUNNING || w.neverReady(i)
	case i.retried():
		return false
	case counted(i.Task), w.failed(i), model.Finished(i.Task):
		return true
	default:
		return !diedWithNode(i) && !w.nodeSince(i.GetNodeId()).After(w.createdAt(i))
	}
}

// monitored reports whether the update's tasks have run for the monitor period. It waits for a task on a node that is
// down only if no other task shows that the revision works.
func (w *work) monitored(slots []*slot) bool {
	works := false
	for _, s := range slots {
		if w.busy(s) {
			return false
		}
		for _, i := range s.live() {
			if w.inRollout(i) && i.GetStatus().GetState() == api.TaskState_RUNNING {
				works = w.outlasted(i)
				if !works {
					return false
				}
			}
		}
	}
	return works || !slices.ContainsFunc(w.tasks, func(i *item) bool {
		active := i.mayRun() && i.GetDesiredState() <= api.TaskState_RUNNING
		nodeDown := w.Nodes[i.GetNodeId()].GetStatus().GetState() == api.NodeStatus_DOWN
		return w.inRollout(i) && active && nodeDown
	})
}

// outlasted reports whether a running task has been observed for the monitor period.
func (w *work) outlasted(i *item) bool {
	end := w.monitorEnd(i)
	return !end.IsZero() && w.due(end)
}

// monitorEnd returns when the monitor period of a running task ends, or zero while its node does not report. The period
// starts again after an outage of the node or an election: meanwhile, exits went unreported, and health checks may not
// have run. For an inactive task, it starts with its first requests.
func (w *work) monitorEnd(i *item) time.Time {
	if w.Nodes[i.GetNodeId()].GetStatus().GetState() != api.NodeStatus_READY {
		return time.Time{}
	}
	start := later(w.changed(i), w.activeSince(i))
	if back := w.nodeSince(i.GetNodeId()); back.After(start) {
		return back.Add(max(w.monitor(), settleTime))
	}
	return start.Add(w.monitor())
}

func notReadyText(i *item) string {
	return fmt.Sprintf("task %s did not become ready within %s", i.GetId(), startTimeout)
}

// neverReady reports whether a task's readiness probe has not succeeded in time.
func (w *work) neverReady(i *item) bool {
	starting := i.GetStatus().GetState() == api.TaskState_STARTING && i.GetDesiredState() == api.TaskState_RUNNING
	hasProbe := i.GetServiceAnnotations().GetLabels()[workload.ReadyLabel] != ""
	return starting && hasProbe && w.due(later(w.changed(i), w.Began).Add(startTimeout))
}
