package sched

import (
	"maps"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// This file keeps new work off the nodes that are more than one release behind. They may ignore any part of it.

// serviceOnNode identifies the tasks of a service on one node.
type serviceOnNode struct{ serviceID, nodeID string }

// noteOutdated records a task that has started on an outdated node.
func (s *State) noteOutdated(t *api.Task) {
	n := s.nodes[t.GetNodeId()]
	if n == nil || !model.Started(t) || !feature.Outdated(n.GetDescription()) {
		return
	}
	key := serviceOnNode{t.GetServiceId(), t.GetNodeId()}
	if s.onOutdated[key] == nil {
		s.onOutdated[key] = map[string]*api.Task{}
	}
	s.onOutdated[key][t.GetId()] = t
}

func (s *State) forgetOutdated(t *api.Task) {
	key := serviceOnNode{t.GetServiceId(), t.GetNodeId()}
	delete(s.onOutdated[key], t.GetId())
	if len(s.onOutdated[key]) == 0 {
		delete(s.onOutdated, key)
	}
}

// outdated rejects an outdated node, unless the task replaces one with the same spec that has run there. The attachment of
// a standalone container is that node's own request.
func (s *State) outdated(t *api.Task) filter {
	if t.GetServiceId() == "" {
		return filter{}
	}
	return filter{"Version", plural("Skep is older than " + feature.PreviousVersion + " on %s"), func(n *node) bool {
		if !n.outdated {
			return true
		}
		slots := map[uint64]bool{}
		for _, earlier := range s.onOutdated[serviceOnNode{t.GetServiceId(), n.GetId()}] {
			if sameSpec(earlier, t) {
				slots[earlier.GetSlot()] = true
			}
		}
		return n.byService[t.GetServiceId()] < len(slots)
	}}
}

// sameSpec reports whether two tasks ask the same of a node. What changes without a restart does not count.
func sameSpec(a, b *api.Task) bool {
	demands := func(t *api.Task) (*api.TaskSpec, map[string]string) {
		spec, labels := specdiff.NormalTask(t.GetSpec()), t.GetServiceAnnotations().GetLabels()
		spec.Placement, spec.Restart = nil, nil
		if c := spec.GetContainer(); c != nil {
			c.PullOptions = nil
		}
		options := map[string]string{}
		for _, key := range containeropt.OptionLabels(labels) {
			options[key] = labels[key]
		}
		return spec, options
	}
	specA, optionsA := demands(a)
	specB, optionsB := demands(b)
	return proto.Equal(specA, specB) && maps.Equal(optionsA, optionsB)
}
