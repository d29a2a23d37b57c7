package orch

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// constraints returns what the nodes of a global service or job must satisfy.
func (w *work) constraints() ([]constraint.Constraint, error) {
	return constraint.ParseConstraints(slices.Concat(w.service.GetSpec().GetTask().GetPlacement().GetConstraints(), w.TeamNodes))
}

// global reconciles a global service, which has one task on every eligible node.
func (w *work) global() {
	constraints, err := w.constraints()
	if err != nil {
		w.note(w.ServiceID, "%v", err)
		return
	}
	byNode := make(map[string]*slot)
	w.places = 0
	for _, s := range w.slots(true) {
		byNode[s.node] = s
		if len(s.live()) > 0 {
			w.places++
		}
		if w.Nodes[s.node] == nil {
			w.drop(s)
		}
	}
	var updatable, frozen []*slot
	for _, id := range slices.Sorted(maps.Keys(w.Nodes)) {
		n, s := w.Nodes[id], byNode[id]
		if s == nil {
			s = &slot{node: id}
		}
		availability := n.GetSpec().GetAvailability()
		switch {
		case !constraint.MatchAll(constraints, n):
			w.shutdown(s)
		case availability == api.NodeSpec_DRAIN:
			w.drainGlobal(s)
		case n.GetStatus().GetState() == api.NodeStatus_DOWN:
			// The task cannot move to another node, so it keeps its desired state until the node returns.
			frozen = append(frozen, s)
		case availability == api.NodeSpec_PAUSE:
			w.stopEnded(s)
			frozen = append(frozen, s)
		case s.empty() && w.room() == 0:
			w.note(id, noMoreNodes)
		default:
			if s.empty() {
				w.places++
			}
			w.occupyNode(s)
			updatable = append(updatable, s)
		}
	}
	w.countAvailability(updatable)
	w.countFrozen(frozen)
	if w.update(updatable) { // the spec was rolled back: start over
		w.reset()
		w.global()
		return
	}
	for _, s := range updatable {
		w.startHeld(s, api.TaskState_RUNNING)
	}
}

// occupyNode ensures that an eligible node has a task, unless the restart policy forbids one.
func (w *work) occupyNode(s *slot) {
	w.restart(s)
	if len(s.live()) > 0 {
		return
	}
	newest := s.newest()
	// A task that was shut down (by a drain, for example) is replaced regardless of the restart policy.
	if newest != nil && newest.endedItself() && !w.restartable(s, newest) {
		return
	}
	w.create(s)
}

// noMoreNodes says why a node has no task of a global service.
const noMoreNodes = "a task on one more node would exceed the stack's limit"

// empty reports whether a slot has no live task and no exited task that may need replacing.
func (s *slot) empty() bool {
	newest := s.newest()
	return len(s.live()) == 0 && (newest == nil || !newest.endedItself())
}

// shutdown stops all tasks of a slot.
func (w *work) shutdown(s *slot) {
	for _, i := range s.live() {
		w.desire(i, api.TaskState_SHUTDOWN)
	}
}

// stopEnded shuts down the terminated tasks on a paused node without replacing them.
func (w *work) stopEnded(s *slot) {
	for _, i := range s.live() {
		if i.stopped() {
			w.desire(i, api.TaskState_SHUTDOWN)
		}
	}
}
