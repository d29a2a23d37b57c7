package sched

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
)

// This file places the tasks that depend on their slot's history: data on a node, or a task that they replace.

// replaced returns the task whose resources a pending task can reuse, or nil if there is none. The orchestrator holds
// the pending task until the other has stopped.
func (s *State) replaced(t *api.Task) *api.Task {
	old := s.known[workload.Replaces(t)]
	if t.GetDesiredState() != api.TaskState_READY || !model.HoldsResources(old) {
		return nil
	}
	return old
}

// without runs f with a task's resources temporarily released on its node. t must hold resources or be nil.
func (s *State) without(t *api.Task, f func()) {
	if n := s.nodes[t.GetNodeId()]; n != nil {
		counted := n.tasks[t.GetId()]
		s.count(n, counted, -1)
		defer s.count(n, counted, 1)
	}
	f()
}

// placeSuccessors places the tasks of a group that have a home node, replace a task or need cluster volumes, and
// returns the others.
func (s *State) placeSuccessors(p *model.Plan, tasks []*api.Task, now time.Time) []*api.Task {
	var replaced []*api.Task
	rest := slices.DeleteFunc(tasks, func(t *api.Task) bool {
		h, old := s.home(t), s.replaced(t)
		if n := s.nodes[old.GetNodeId()]; n == nil || !ready(n) {
			old = nil
		}
		if h == nil && old == nil && !volumespec.HasClusterMount(t.GetSpec()) {
			return false
		}
		s.without(old, func() { s.placeSuccessor(p, t, h, s.nodes[old.GetNodeId()], now) })
		if old != nil && active(old) && model.HoldsResources(s.known[t.GetId()]) {
			// Count it as stopping for the rest of the group, or its slot would add to the load of two nodes.
			stopping := model.CopyTask(old)
			stopping.DesiredState = api.TaskState_SHUTDOWN
			s.recount(stopping)
			replaced = append(replaced, old)
		}
		return true
	})
	for _, old := range replaced {
		s.recount(old)
	}
	return rest
}

// recount replaces the counted version of a task that holds resources.
func (s *State) recount(t *api.Task) {
	n := s.nodes[t.GetNodeId()]
	s.count(n, n.tasks[t.GetId()], -1)
	s.count(n, t, 1)
}

// placeSuccessor places one task. Both h, its home, and own, the node of the task that it replaces, may be nil.
func (s *State) placeSuccessor(p *model.Plan, t *api.Task, h *home, own *node, now time.Time) {
	pipe, r := s.newPipeline(t), revisionOf(t)
	var n *node
	var codes []reason.Code
	switch {
	case h == nil:
		n = s.choose(t, pipe, own, now)
	case h.accepts(t, pipe):
		n = h.node
	case h.blocked() || h.NodeID != "" && (h.Required || s.awaited(h, now) || s.fitsSoon(t, pipe, h.node)):
		var only filter
		only, codes = h.filter()
		pipe = slices.Insert(pipe, 0, only)
	default:
		fresh := append(slices.Clone(pipe), h.avoidance())
		n = s.forNewVolumes(t, h, fresh, own, now)
		if n == nil {
			n = s.choose(t, fresh, own, now)
		}
		if h.Required {
			pipe = fresh
		} else if n == nil && len(h.Avoid) > 0 {
			n = s.choose(t, pipe, own, now)
		}
	}
	if n != nil {
		s.assign(p, t, n, assignedMessage, now)
		return
	}
	why := pipe.why(maps.Values(s.nodes))
	why.Reason = why.With(codes...)
	s.refuse(p, t, why, now)
	s.pipes[r] = pipeline{} // retry when anything is freed: with the old task's resources it may be enough
}

// choose returns the best node for one task, or nil. own, which may be nil, is the node of the task that it replaces.
func (s *State) choose(t *api.Task, pipe pipeline, own *node, now time.Time) *node {
	r := revisionOf(t)
	return preferHealthy(pipe, r, now, func(pipe pipeline) func() *node {
		switch {
		case len(spreads(t)) > 0:
			return s.tree(pipe, t, r, now)
		case own != nil && own.unbeaten(r, s.fewest(r.service), now) && pipe.refusedBy(own) < 0:
			return func() *node { return own }
		default:
			return s.walk(pipe, r, now)
		}
	})()
}

// fitsSoon reports whether a task will fit on a node, which may be nil, once the tasks that are stopping or have a
// replacement there are gone. That includes the old task of its own start-first update: if the new task is
// unschedulable, the orchestrator falls back to stop-first.
func (s *State) fitsSoon(t *api.Task, pipe pipeline, n *node) bool {
	if n == nil {
		return false
	}
	leaving := map[string]bool{workload.StartsBeside(t): true}
	for _, other := range n.tasks {
		leaving[cmp.Or(workload.Replaces(other), workload.StartsBeside(other))] = true
	}
	for _, other := range slices.Collect(maps.Values(n.tasks)) {
		if !active(other) || leaving[other.GetId()] {
			s.count(n, other, -1)
			defer s.count(n, other, 1)
		}
	}
	return pipe.refusedBy(n) < 0
}
