package orch

import (
	"github.com/skep-dev/skep/api"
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
	return isActive && !satisfies(n, service.GetSpec().GetTask()) && !satisfies(n, t.GetSpec())
}

// MustLeave reports whether a task's node is drained, or no longer meets its constraints.
func MustLeave(n *api.Node, service *api.Service, t *api.Task) bool {
	return n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN || ViolatesConstraints(n, service, t)
}

// satisfies reports whether a node meets the constraints of a spec.
func satisfies(n *api.Node, spec *api.TaskSpec) bool {
	constraints, err := constraint.ParseConstraints(spec.GetPlacement().GetConstraints())
	return err == nil && constraint.MatchAll(constraints, n)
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
