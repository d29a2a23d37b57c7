package sched

import (
	"github.com/skep-dev/skep/api"
)

// Reserve counts stand-ins on their nodes for the tasks that will follow their data there. They replace those of the
// previous call.
func (s *State) Reserve(standIns []*api.Task) {
	for _, id := range s.reserved {
		s.forget(id)
	}
	s.reserved = nil
	for _, t := range standIns {
		if s.nodes[t.GetNodeId()] != nil {
			s.Relocate(t, t.GetNodeId())
			s.reserved = append(s.reserved, t.GetId())
		}
	}
}

// Together returns the least loaded of the allowed nodes that accepts all the stand-ins at once. Without one, it returns
// why. Nodes that cannot start tasks come last.
func (s *State) Together(standIns []*api.Task, allowed func(nodeID string) bool) (nodeID, why string) {
	pipes, counts := make([]pipeline, len(standIns)), make([][]int, len(standIns))
	for i, t := range standIns {
		pipes[i] = s.newPipeline(t)
		counts[i] = make([]int, len(pipes[i]))
	}
	refused := -1
	for _, n := range healthyFirst(s.order.Items()) {
		if !allowed(n.GetId()) || len(standIns) == 0 && !ready(n) {
			continue
		}
		for _, t := range standIns {
			s.Relocate(t, n.GetId())
		}
		fits := true
		for i := 0; fits && i < len(standIns); i++ {
			s.without(s.known[standIns[i].GetId()], func() {
				if f := pipes[i].refusedBy(n); f >= 0 {
					counts[i][f]++
					fits, refused = false, i
				}
			})
		}
		for _, t := range standIns {
			s.forget(t.GetId())
		}
		if fits {
			return n.GetId(), ""
		}
	}
	if refused < 0 {
		return "", "no other node is available"
	}
	return "", "service " + standIns[refused].GetServiceAnnotations().GetName() + " has " + pipes[refused].explain(counts[refused])
}
