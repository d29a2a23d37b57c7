package orch

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/task/startfirst"
)

// overlapsByDefault reports whether the current rollout starts first although its settings do not ask for that.
func (w *work) overlapsByDefault() bool {
	refusals := []skepv1.Rollout_StopFirst{
		skepv1.Rollout_STOP_FIRST_MEMORY, skepv1.Rollout_STOP_FIRST_IMAGE_VOLUME, skepv1.Rollout_STOP_FIRST_OLD_NODE,
	}
	if slices.Contains(refusals, w.rollout.GetStopFirst()) {
		return false
	}
	if w.mayOverlap == nil {
		forbids := func(i *item) bool {
			return i.live() && w.dirty(i) && !startfirst.Allows(i.Task, w.Nodes[i.GetNodeId()])
		}
		w.mayOverlap = new(startfirst.ByDefault(w.service.GetSpec()) && !slices.ContainsFunc(w.tasks, forbids))
	}
	return *w.mayOverlap
}

// endRefusedOverlaps discards the tasks that their nodes will not start beside the old ones. The rest of the rollout then
// stops first.
func (w *work) endRefusedOverlaps(slots []*slot) {
	for _, s := range slots {
		for _, i := range s.live() {
			why := w.overlapRefusal(i)
			if why == skepv1.Rollout_STOP_FIRST_UNSPECIFIED {
				continue
			}
			if w.discard(s, i); w.inRollout(i) {
				rollout.FallBackToStopFirst(w.rollout, why)
			}
		}
	}
}

// awaitsOverlapCheck reports whether a task that starts first by default lacks a node that checks whether it can.
func (w *work) awaitsOverlapCheck(i *item) bool {
	return workload.OverlapsByDefault(i.Task) && (i.GetNodeId() == "" || !startfirst.IsCheckedBy(w.Nodes[i.GetNodeId()]))
}

// overlapRefusal returns why a task cannot start beside the old one on its node, if so.
func (w *work) overlapRefusal(i *item) skepv1.Rollout_StopFirst {
	switch {
	case i.GetStatus().GetState() >= api.TaskState_RUNNING:
	case i.GetNodeId() != "" && w.awaitsOverlapCheck(i):
		return skepv1.Rollout_STOP_FIRST_OLD_NODE
	case i.because(reason.NoMemoryToOverlap):
		return skepv1.Rollout_STOP_FIRST_MEMORY
	case i.because(reason.VolumeForbidsOverlap):
		return skepv1.Rollout_STOP_FIRST_IMAGE_VOLUME
	}
	return skepv1.Rollout_STOP_FIRST_UNSPECIFIED
}
