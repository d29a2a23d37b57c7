// Package adoptedspec reads and edits the constraint that keeps an imported service on its node: node.id==ID, where ID is
// the value of Label. It has no state, and leaves decisions to package importpin.
package adoptedspec

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Label marks a service that comes from a Compose project. The value is the ID of the node on whose host that ran, or of
// the node that has replaced it.
const Label = "skep.adopted"

// Constraint returns the constraint that keeps a service on a node.
func Constraint(nodeID string) string { return "node.id==" + nodeID }

func selects(nodeID string) func(constraint string) bool {
	return func(constraint string) bool { return strings.ReplaceAll(constraint, " ", "") == Constraint(nodeID) }
}

// NodeOf returns the ID of the node on which an imported service with some labels and constraints is kept, or "".
func NodeOf(labels map[string]string, constraints []string) string {
	if id := labels[Label]; id != "" && slices.ContainsFunc(constraints, selects(id)) {
		return id
	}
	return ""
}

// Node is NodeOf for a service.
func Node(spec *api.ServiceSpec) string {
	return NodeOf(spec.GetAnnotations().GetLabels(), spec.GetTask().GetPlacement().GetConstraints())
}

// OfTask returns the labels and the template of a task as a spec that shares them.
func OfTask(t *api.Task) *api.ServiceSpec {
	return &api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}
}

// Replace returns a copy of some constraints that keeps a service on another node, or on none if to is "".
func Replace(constraints []string, from, to string) (list []string) {
	for _, c := range constraints {
		if !selects(from)(c) {
			list = append(list, c)
		} else if to != "" {
			list = append(list, Constraint(to))
		}
	}
	return list
}

// WithNode returns a copy of the spec of an imported service with another node, or with none for "". It returns any other
// spec as it is.
func WithNode(spec *api.ServiceSpec, nodeID string) *api.ServiceSpec {
	from := spec.GetAnnotations().GetLabels()[Label]
	if from == "" || from == nodeID {
		return spec
	}
	spec = model.Clone(spec)
	spec.Annotations.Labels[Label] = nodeID
	if p := spec.GetTask().GetPlacement(); p != nil {
		p.Constraints = Replace(p.GetConstraints(), from, nodeID)
	}
	return spec
}

// Keep returns an earlier spec of a service with the node of its current one, because that is where its data is.
func Keep(current, earlier *api.ServiceSpec) *api.ServiceSpec {
	if id := current.GetAnnotations().GetLabels()[Label]; id != "" {
		return WithNode(earlier, id)
	}
	return earlier
}
