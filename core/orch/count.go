package orch

import (
	"iter"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// Runs reports whether a task counts as running: its node has said so, and is not lost. The
// node is the task's, nil if the swarm has it no more.
func Runs(t *api.Task, n *api.Node) bool {
	return t.GetStatus().GetState() == api.TaskState_RUNNING && n != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN
}

// Finished returns how many of a replicated service's slots have done all they were for: their
// last task completed, and its restart policy wants it no further. Tasks are the service's.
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
		if t.GetStatus().GetState() == api.TaskState_COMPLETE && t.GetSpec().GetRestart() != nil &&
			t.GetSpec().GetRestart().GetCondition() != api.RestartPolicy_ANY {
			n++
		}
	}
	return n
}

// Told returns a task as people and tools are told of it. The tasks of a silent node stay wanted for
// when it is back, while their replacements run. Whoever counts what is wanted and runs would
// count both, so the former are shown as Docker shows them: to be shut down. The node is the
// task's, nil if the swarm has it no more.
func Told(t *api.Task, n *api.Node) *api.Task {
	if t.GetNodeId() == "" || !Lost(n) || t.GetDesiredState() >= api.TaskState_SHUTDOWN || model.Terminal(t.GetStatus().GetState()) {
		return t
	}
	t = model.Clone(t)
	t.DesiredState = api.TaskState_SHUTDOWN
	return t
}

// Prepared reports whether a task is held back while the one that it replaces, which may be nil, is still wanted. The
// two count as one.
func Prepared(old, t *api.Task) bool {
	return old != nil && old.GetDesiredState() <= api.TaskState_RUNNING && t.GetDesiredState() == api.TaskState_READY
}
