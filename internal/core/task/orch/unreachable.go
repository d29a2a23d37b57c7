package orch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

const (
	// shutdownDelay is how long the tasks of an unresponsive node keep their desired state next to their replacements.
	// A dead host is indistinguishable from a network partition or a killed daemon.
	shutdownDelay = time.Minute
	// settleTime is how long a node must be back before the replacements of its tasks are removed. Within that time it
	// reports which of its tasks are still running.
	settleTime = 5 * time.Second
	// proofTime is how long a replacement must run before the original, which may still be running, is shut down.
	proofTime = model.DefaultUpdateMonitor
)

// HeldMessage is the status message of a node that stopped responding together with most others. The node is down,
// but its tasks are not replaced.
const HeldMessage = "heartbeat failure together with most nodes, so nothing is replaced"

// Held reports whether a node's tasks are not replaced although the node is down. Draining the node ends the hold.
func Held(n *api.Node) bool {
	return n.GetStatus().GetState() == api.NodeStatus_DOWN && reason.OfNode(n).Has(reason.MassOutage) &&
		n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN
}

// expired reports whether a fenced task on an unresponsive node has stopped because its lease expired.
func (w *work) expired(i *item) bool {
	return nodespec.LeasesExpired(w.Nodes[i.GetNodeId()]) && volumespec.FencedTask(i.Task)
}

// Lost reports whether a node is presumed dead, so that its tasks must be replaced. n is nil for a removed node.
func Lost(n *api.Node) bool {
	return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN && !Held(n)
}

// unreachable reports whether a task that should run is on an unresponsive node that may return. Such a task keeps its
// desired state while a replacement takes its place.
func (w *work) unreachable(i *item) bool {
	unresponsive := i.GetNodeId() != "" && w.Nodes[i.GetNodeId()] != nil && w.nodeLost(i)
	return unresponsive && !i.stopped() && !w.nodeDrained(i)
}

// returned reports whether a task serves again after its node's outage, while a replacement still has its slot.
func (w *work) returned(i *item) bool {
	serves := i.GetDesiredState() == api.TaskState_RUNNING && workload.Ready(i.Task)
	return i.excluded && serves && !w.mustMove(i)
}

// release gives up a task that must be replaced, either permanently or until its node returns.
func (w *work) release(s *slot, i *item) {
	if w.unreachable(i) {
		w.excludeUnreachable(s, i)
		return
	}
	if !i.stopped() && w.mustLeave(i) {
		w.label(i, workload.StopReasonLabel, string(workload.StoppedForDrain))
	}
	w.desire(i, api.TaskState_SHUTDOWN)
}

// excludeUnreachable takes a task out of its slot without shutting it down, until its node has been down for
// shutdownDelay and its replacement is stable. If no replacement can run, the task keeps its desired state.
func (w *work) excludeUnreachable(s *slot, i *item) {
	i.excluded = true
	if w.expired(i) {
		w.desire(i, api.TaskState_SHUTDOWN)
		return
	}
	if slices.ContainsFunc(s.tasks, func(o *item) bool {
		replacement := o != i && !o.excluded
		active := !w.nodeLost(o) && o.GetDesiredState() <= api.TaskState_COMPLETE
		return replacement && active && w.proven(s, o, i)
	}) && w.due(w.nodeSince(i.GetNodeId()).Add(shutdownDelay)) {
		w.desire(i, api.TaskState_SHUTDOWN)
	}
}

// proven reports whether a replacement has run long enough for the old task to be shut down. The wait is longer if
// earlier replacements have failed, because a task in a crash loop also runs for a while.
func (w *work) proven(s *slot, replacement, old *item) bool {
	wait := proofTime
	if s.crashedAfter(old) {
		wait = shutdownDelay
	}
	return replacement.GetStatus().GetState() == api.TaskState_RUNNING && w.due(w.changed(replacement).Add(wait))
}

// crashedAfter reports whether a task that was created after i has started and failed.
func (s *slot) crashedAfter(i *item) bool {
	return slices.ContainsFunc(s.tasks[slices.Index(s.tasks, i)+1:], func(o *item) bool {
		return o.GetStatus().GetState() == api.TaskState_FAILED
	})
}

// settled reports whether a task's node has been back for long enough to have reported on it.
func (w *work) settled(i *item) bool { return w.due(w.nodeSince(i.GetNodeId()).Add(settleTime)) }

// dropPendingReplacements removes replacements of a newer revision that are not running yet if the old task turns out
// to be still running. The update then reaches the slot in the normal order.
func (w *work) dropPendingReplacements(s *slot) {
	for _, i := range s.live() {
		starting := i.GetDesiredState() == api.TaskState_RUNNING && i.GetStatus().GetState() < api.TaskState_RUNNING
		if workload.Replaces(i.Task) != "" && starting && !w.dirty(i) {
			w.withdraw(s, i)
		}
	}
}

// diverged reports whether a replacement of an old task runs on another copy of its local volumes. Clients have written
// to that copy since, so going back would lose data a second time. A replacement in a crash loop does not count.
func (w *work) diverged(s *slot, old, replacement *item) bool {
	if workload.StartsBeside(old.Task) == workload.Replaces(replacement.Task) || w.inRollout(old) && w.dirty(replacement) {
		return false // old is the new task of an update, such as a promoted canary, and the task beside it was replaced
	}
	onOtherCopy := volumespec.HasLocalVolume(old.GetSpec()) && replacement.GetNodeId() != old.GetNodeId()
	tookOver := workload.Replaces(replacement.Task) != "" && replacement.running()
	return onOtherCopy && tookOver && !s.crashedAfter(old)
}

// resolveDuplicates resolves duplicate tasks in a slot, which occur when an unresponsive node returns. The original keeps
// running and its replacements are removed, unless a replacement's data has diverged from it.
func (w *work) resolveDuplicates(s *slot, wanted func(*item) bool) {
	var same []*item
	for _, i := range s.tasks {
		if wanted(i) && !w.mustMove(i) {
			same = append(same, i)
		}
	}
	if len(same) < 2 {
		return
	}
	if newest := same[len(same)-1]; w.diverged(s, same[0], newest) {
		for _, i := range same[:len(same)-1] {
			i.excluded = true
			if w.proven(s, newest, i) {
				w.desire(i, api.TaskState_SHUTDOWN)
			}
		}
		return
	}
	if first := same[0]; sameRevision(first, same[len(same)-1]) { // the new task of an update may be between them
		same = slices.DeleteFunc(same, func(i *item) bool { return w.dirty(i) != w.dirty(first) })
	} else {
		same = slices.DeleteFunc(same, w.dirty)
	}
	if len(same) < 2 {
		return
	}
	keep, substitute := same[0], same[len(same)-1]
	for _, i := range same[1:] {
		if i.GetStatus().GetState() == api.TaskState_RUNNING && keep.GetStatus().GetState() != api.TaskState_RUNNING {
			keep = i
		}
	}
	if keep == substitute {
		substitute = same[0]
	}
	settled := w.settled(keep)
	for _, i := range same {
		switch {
		case settled && i != keep:
			w.discard(s, i)
		case !settled && i != substitute:
			i.excluded = true
		}
	}
}
