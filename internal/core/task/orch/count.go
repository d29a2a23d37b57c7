package orch

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Runs reports whether a task counts as running: its node has reported it as running and is not down. n is the task's
// node, or nil if that has been removed.
func Runs(t *api.Task, n *api.Node) bool {
	return t.GetStatus().GetState() == api.TaskState_RUNNING && n != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN
}

// Finished returns the number of slots of a replicated service whose last task completed and will not be restarted.
// The tasks must be those of the service.
func Finished(s *api.Service, tasks iter.Seq[*api.Task]) uint64 {
	if s.GetSpec().GetReplicated() == nil {
		return 0
	}
	newest := make(map[uint64]*api.Task)
	for t := range tasks {
		if last := newest[t.GetSlot()]; t.GetDesiredState() < api.TaskState_REMOVE &&
			(last == nil || created(last).Before(created(t))) {
			newest[t.GetSlot()] = t
		}
	}
	var n uint64
	for _, t := range newest {
		if model.Finished(t) {
			n++
		}
	}
	return n
}

// AsReported returns a task as it is reported to users and tools. The tasks of an unresponsive node keep their desired
// state in case the node returns, while their replacements run. A client that counts desired, running tasks would count
// both, so the originals are reported with desired state SHUTDOWN, as in Docker. n is the task's node, or nil if that
// has been removed.
func AsReported(t *api.Task, n *api.Node) *api.Task {
	onLostNode := t.GetNodeId() != "" && Lost(n)
	active := t.GetDesiredState() < api.TaskState_SHUTDOWN && !model.Terminal(t.GetStatus().GetState())
	if !onLostNode || !active {
		return t
	}
	t = model.Clone(t)
	t.DesiredState = api.TaskState_SHUTDOWN
	return t
}

// Prepared reports whether task t is held in READY while old, the task that it replaces, is still desired to run. The
// two count as one task. old may be nil.
func Prepared(old, t *api.Task) bool {
	return old != nil && old.GetDesiredState() <= api.TaskState_RUNNING && t.GetDesiredState() == api.TaskState_READY
}
