package orch

import (
	"cmp"
	"math"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// series identifies the tasks of one template in one slot.
type series struct {
	slotKey

	specVersion, jobIteration uint64
}

// carryOver gives the tasks that the plan creates what must outlive the history of their slots: the nodes that could not
// start their predecessors, and the failures before them. It runs last, when the revisions of these tasks are settled.
func (w *work) carryOver() {
	if len(w.tasks) == len(w.Tasks) {
		return
	}
	byNode := w.service.GetSpec().GetGlobal() != nil || w.service.GetSpec().GetGlobalJob() != nil
	last := map[series]*item{}
	for _, i := range w.tasks { // oldest first
		key := series{slotKey{number: i.GetSlot()}, i.GetSpecVersion().GetIndex(), i.GetJobIteration().GetIndex()}
		if !model.IsJob(w.service.GetSpec()) && !w.dirty(i) { // scaling, for one, changes only the version
			key.specVersion = math.MaxUint64
		}
		if byNode {
			key.node = i.GetNodeId()
		}
		switch {
		case i.old == nil && last[key] != nil:
			w.follow(last[key], i)
		case i.old != nil && i.GetDesiredState() < api.TaskState_REMOVE:
			last[key] = i
		}
	}
}

// follow labels a new task as the successor of another.
func (w *work) follow(previous, fresh *item) {
	if previous.retried() {
		name := cmp.Or(model.NodeName(w.Nodes[previous.GetNodeId()]), previous.GetNodeId())
		nodes := append(workload.FailedNodes(previous.Task), strings.ReplaceAll(name, ",", " "))
		model.SetTaskLabel(fresh.Task, workload.FailedNodesLabel, strings.Join(nodes, ","))
	}
	if failures := workload.FailuresThrough(previous.Task); !failures.Since.IsZero() {
		model.SetTaskLabel(fresh.Task, workload.FailuresLabel, failures.String())
	}
}
