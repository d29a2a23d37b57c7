package sched

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// BestMove returns the move of one of a service's tasks that improves the balance most, or nil and "" if none does.
// Only nodes that pass the filters and allowed are targets.
//
// The measures of balance are, in this order: the tasks of the service for each value of its spread preferences, its
// tasks on each node, and all tasks on each node. A move improves a measure if the source has at least two more than
// the target, and leaves it unchanged if it has one more. The first measure that changes must improve, so every
// sequence of such moves ends.
func (s *State) BestMove(v *api.Service, tasks []*api.Task, allowed func(nodeID string) bool) (task *api.Task, target string) {
	if len(tasks) == 0 {
		return nil, ""
	}
	service, labels, pipe := v.GetId(), spreads(replacement(v, tasks[0])), pipeline(nil)
	branches, counts := make(map[*node][]string, len(s.nodes)), map[string]int{}
	for _, n := range s.nodes {
		var path []string
		for _, l := range labels {
			path = append(path, l.value(n), "\x00")
			branch := strings.Join(path, "")
			branches[n], counts[branch] = append(branches[n], branch), counts[branch]+n.byService[service]
		}
	}
	sources := map[string]*api.Task{} // one task of each node stands for all
	for _, t := range tasks {
		if s.nodes[t.GetNodeId()] != nil && t.GetSlot() >= sources[t.GetNodeId()].GetSlot() {
			sources[t.GetNodeId()] = t
		}
	}
	var best, gain []int
	for _, id := range slices.Sorted(maps.Keys(sources)) {
		from := s.nodes[id]
		s.order.Scan(func(to *node) bool {
			gain = gain[:0]
			for i, branch := range branches[from] {
				if other := branches[to][i]; other == branch {
					gain = append(gain, 1)
				} else {
					gain = append(gain, counts[branch]-counts[other])
				}
			}
			gain = append(gain, from.byService[service]-to.byService[service], from.total-to.total)
			if !improves(gain) || slices.Compare(gain, best) <= 0 || !allowed(to.GetId()) || nodespec.CannotStart(to.Node) {
				return true
			}
			if pipe == nil {
				pipe = s.newPipeline(replacement(v, sources[id]))
			}
			if pipe.refusedBy(to) < 0 {
				best, task, target = slices.Clone(gain), sources[id], to.GetId()
			}
			return true
		})
	}
	return task, target
}

// replacement returns a task as its replacement would be. A task keeps its placement settings when the service's
// change, if its node also satisfies the new ones.
func replacement(v *api.Service, t *api.Task) *api.Task {
	t = model.CopyTask(t)
	t.Spec, t.ServiceAnnotations = v.GetSpec().GetTask(), v.GetSpec().GetAnnotations()
	return t
}

// improves reports whether the first measure that a move changes gets better, given the differences between source and
// target.
func improves(gain []int) bool {
	i := slices.IndexFunc(gain, func(d int) bool { return d != 1 })
	return i >= 0 && gain[i] > 1
}

// Relocate counts a task on another node from now on.
func (s *State) Relocate(t *api.Task, nodeID string) {
	t = model.CopyTask(t)
	t.NodeId = nodeID
	t.AssignedGenericResources = s.nodes[nodeID].claim(t)
	s.setTask(t)
}

// FitsElsewhere reports whether another node than its own would accept the replacement of a service's task.
func (s *State) FitsElsewhere(v *api.Service, t *api.Task) bool {
	pipe := s.newPipeline(replacement(v, t))
	for id, n := range s.nodes {
		if id != t.GetNodeId() && !nodespec.CannotStart(n.Node) && pipe.refusedBy(n) < 0 {
			return true
		}
	}
	return false
}
