package orch

import (
	"iter"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// This file decides how long the tasks of a drained node keep running. Until then, they move (see move.go).

const (
	// drainLimit bounds the pacing of a drain that was requested as in Docker, because scripts rely on its timing.
	drainLimit = 2 * time.Minute
	// unplacedLimit is how long such a drain keeps a task whose replacement has no node.
	unplacedLimit = 10 * time.Second
)

func (w *work) nodeDrained(i *item) bool {
	return w.Nodes[i.GetNodeId()].GetSpec().GetAvailability() == api.NodeSpec_DRAIN
}

// paced reports whether a task that must leave its node keeps running for now. Only ready tasks do, and those whose data
// moves first.
func (w *work) paced(i *item) bool {
	n, spec := w.Nodes[i.GetNodeId()], w.service.GetSpec()
	switch drain := nodespec.DrainOf(n); {
	case w.violatesConstraints(i):
		return workload.Ready(i.Task) || volumespec.MovesData(spec.GetAnnotations(), i.GetSpec())
	case volumespec.KeepsUntilMoved(n, spec.GetAnnotations(), i.GetSpec()):
		return true
	case n.GetStatus().GetState() == api.NodeStatus_DOWN || !workload.Ready(i.Task) || drain == nodespec.DrainForced:
		return false
	case drain == nodespec.DrainPaced:
		return true
	case spec.GetReplicated() == nil || !workload.MovesStartFirst(spec) && workload.MinReady(spec.GetAnnotations()) == 0:
		return false
	}
	since, ok := w.DrainSince[n.GetId()]
	if !ok {
		since = w.Began
	}
	return !w.due(since.Add(drainLimit))
}

// drainGivesUp reports whether a task stops although no node accepts its replacement.
func (w *work) drainGivesUp(from, to *item) bool {
	plainDrain := w.nodeDrained(from) && nodespec.DrainOf(w.Nodes[from.GetNodeId()]) == ""
	return plainDrain && workload.MinReady(w.service.GetSpec().GetAnnotations()) == 0 && w.due(w.heldSince(to).Add(unplacedLimit))
}

// Occupied reports whether a node with these tasks has one that global services outlast in a drain.
func Occupied(tasks iter.Seq[*api.Task]) bool {
	for t := range tasks {
		if model.HoldsResources(t) && (t.GetSlot() != 0 || t.GetJobIteration() != nil) {
			return true
		}
	}
	return false
}

// drainGlobal stops the task of a global service on a drained node. In a paced drain it stops last, since the other
// tasks may need it for their logs or their traffic. So does a CSI driver in any drain: it must unmount their volumes.
func (w *work) drainGlobal(s *slot) {
	for _, i := range s.live() {
		driver := containeropt.CSIServiceOf(i.GetServiceAnnotations()).Node() && workload.Ready(i.Task) && !w.nodeLost(i)
		stopsLast := w.paced(i) || driver
		if stopsLast && w.Occupied != nil && w.Occupied(s.node) {
			w.noteMove(i, "it stops after the node's other tasks")
		} else {
			w.release(s, i)
		}
	}
}
