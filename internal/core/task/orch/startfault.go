package orch

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// This file deals with nodes that are up but cannot start tasks. A start that such a node rejects is repeated before it
// counts as a failure, and no running task stops for a replacement that was prepared there.

// faultyNodeWait is how long a prepared replacement waits for its node to recover. Another task then takes its place, for
// which the scheduler may find a better node.
const faultyNodeWait = 30 * time.Second

// retried reports whether the task's node could not start it, and another task repeats the start.
func (i *item) retried() bool { return workload.StartIsRetried(i.Task) }

// repeatsStart reports whether the task repeats the start of one that was retried.
func (i *item) repeatsStart() bool { return len(workload.FailedNodes(i.Task)) > 0 }

// preparedOnFaultyNode reports whether a held task is prepared, but its node cannot start tasks.
func (w *work) preparedOnFaultyNode(i *item) bool {
	return i.heldBack() && i.GetStatus().GetState() == api.TaskState_READY && nodespec.CannotStart(w.Nodes[i.GetNodeId()])
}

// backOnFaultyNode reports whether a task waits out the backoff of a node that has just rejected its predecessor. The
// scheduler returns to such a node only if no other fits.
func (w *work) backOnFaultyNode(i *item) bool {
	backsOff := i.GetStatus().GetState() == api.TaskState_PREPARING && i.GetStatus().GetErr() != ""
	return backsOff && i.repeatsStart() && nodespec.CannotStart(w.Nodes[i.GetNodeId()])
}

// faultyNodeText describes a slot whose update waits for a node that cannot start tasks, and returns "" if there is none.
func (w *work) faultyNodeText(slots []*slot) string {
	for _, s := range slots {
		if i := s.newest(); i != nil && w.ready(s) && w.preparedOnFaultyNode(i) {
			n := w.Nodes[i.GetNodeId()]
			return fmt.Sprintf("%s keeps its task, because node %s cannot start the new one: %s",
				s.name(), model.NodeName(n), nodespec.StartFault(n))
		}
	}
	return ""
}
