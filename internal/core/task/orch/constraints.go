package orch

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// This file finds the tasks whose nodes have stopped meeting their constraints. They leave as in a paced drain (see
// drain.go and move.go).

// ViolatesConstraints reports whether a task of a service must leave a node that has changed since it was placed there.
// The tasks of a node that is paused or down stay. If only the service's constraints have changed, its update replaces
// the task. The node and the service may be nil.
func ViolatesConstraints(n *api.Node, service *api.Service, t *api.Task) bool {
	if n == nil || service == nil || t.GetStatus().GetState() < api.TaskState_ASSIGNED {
		return false
	}
	isActive := n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE && n.GetStatus().GetState() != api.NodeStatus_DOWN
	return isActive && !constraint.Satisfies(n, service.GetSpec().GetTask()) && !constraint.Satisfies(n, t.GetSpec())
}

// MustLeave reports whether a task's node is drained, or no longer meets its constraints.
func MustLeave(n *api.Node, service *api.Service, t *api.Task) bool {
	return n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN || ViolatesConstraints(n, service, t)
}

// adoptConstraints gives the service's constraints to the tasks that an update of them has left in place. If their node
// changes later, their data then moves as that of a new task does.
func (w *work) adoptConstraints() {
	want := w.service.GetSpec().GetTask()
	if !volumespec.MovesData(w.service.GetSpec().GetAnnotations(), want) {
		return
	}
	for _, i := range w.tasks {
		hasOthers := !slices.Equal(i.GetSpec().GetPlacement().GetConstraints(), want.GetPlacement().GetConstraints())
		if hasOthers && i.live() && i.GetNodeId() != "" && !w.dirty(i) {
			spec := model.Clone(i.GetSpec())
			spec.Placement = want.GetPlacement()
			w.edit(i).Spec = spec
		}
	}
}

func (w *work) violatesConstraints(i *item) bool {
	if len(i.GetSpec().GetPlacement().GetConstraints()) == 0 {
		return false
	}
	if i.violates == nil {
		i.violates = new(ViolatesConstraints(w.Nodes[i.GetNodeId()], w.service, i.Task))
	}
	return *i.violates
}

func (w *work) mustLeave(i *item) bool { return w.nodeDrained(i) || w.violatesConstraints(i) }

// WhyLeave describes a node that tasks must leave, as the predicate of a sentence.
func WhyLeave(n *api.Node) string {
	if n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN {
		return "is drained"
	}
	return "no longer meets the constraints"
}
