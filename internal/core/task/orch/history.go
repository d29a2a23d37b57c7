package orch

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// defaultHistory is the number of tasks kept in each slot if the cluster spec sets no limit.
const defaultHistory = 5

// historyLimit returns how many tasks a slot keeps; negative means all.
func (w *work) historyLimit() int64 {
	if most := w.service.GetSpec().GetTask().GetRestart().GetMaxAttempts(); most > 0 {
		return keepFor(most)
	}
	if w.Cluster.GetSpec().GetOrchestration() == nil {
		return defaultHistory
	}
	return w.Cluster.GetSpec().GetOrchestration().GetTaskHistoryRetentionLimit()
}

// keepFor returns the number of tasks that must be kept to determine whether a slot has used this many attempts.
func keepFor(attempts uint64) int64 { return int64(min(attempts, 1<<31)) + 1 }

// reap deletes task records that are no longer needed: tasks marked for removal that are on no node or have
// terminated, and history beyond the limit.
func (w *work) reap() {
	w.homes = w.findHomes()
	for _, i := range w.tasks {
		state := i.GetStatus().GetState()
		nodeRemoved := i.GetNodeId() != "" && w.Nodes[i.GetNodeId()] == nil
		nowhere := !i.assigned() || state >= api.TaskState_COMPLETE || nodeRemoved
		if i.GetDesiredState() == api.TaskState_REMOVE && nowhere && !slices.Contains(w.homes, i) {
			i.gone = true
		}
		if w.service == nil && state == api.TaskState_ORPHANED {
			i.gone = true
		}
		if i.old == nil && i.GetDesiredState() > api.TaskState_COMPLETE { // created and dropped within this plan
			i.gone = true
		}
	}
	if w.service == nil {
		return
	}
	limit := w.historyLimit()
	if limit < 0 || !slices.ContainsFunc(w.tasks, (*item).terminated) {
		return
	}
	for _, s := range w.slots(w.service.GetSpec().GetGlobal() != nil || w.service.GetSpec().GetGlobalJob() != nil) {
		for before := 0; before != len(s.tasks); { // a record may be needed only for the sake of another
			before = len(s.tasks)
			w.trim(s, limit)
			s.tasks = slices.DeleteFunc(s.tasks, func(i *item) bool { return i.gone })
		}
	}
}

// trim deletes a slot's oldest terminated tasks, down to the limit. It keeps the tasks that other decisions depend on
// (see needed). Apart from the newest, tasks that have not terminated do not count toward the limit. Otherwise,
// attempts that failed next to a still-running old task would be deleted before they reach the restart policy's
// maximum.
func (w *work) trim(s *slot, limit int64) {
	newest := s.newest()
	if newest == nil {
		return
	}
	// Existing tasks keep their own restart policy when the service's changes, so their attempts still count.
	if most := newest.GetSpec().GetRestart().GetMaxAttempts(); most > 0 {
		limit = max(limit, keepFor(most))
	}
	if slices.ContainsFunc(s.tasks, func(i *item) bool { return workload.IsCanary(i.Task) }) { // it must not displace the old revision
		for _, i := range s.tasks {
			limit = max(limit, keepFor(max(1, i.GetSpec().GetRestart().GetMaxAttempts()))+1)
		}
	}
	excess := 1 - limit
	for _, i := range s.tasks {
		if i != newest && i.terminated() {
			excess++
		}
	}
	if excess <= 0 {
		return
	}
	needed := w.needed(s, newest)
	for _, i := range s.tasks {
		if excess <= 0 {
			return
		}
		if i.terminated() && !slices.Contains(needed, i) {
			i.gone = true
			excess--
		}
	}
}

// findHomes returns the tasks that pin later tasks of their slots to a node. They outlive their slots, so a service
// that is scaled to zero and back finds its data. Until the swarm has volume records, the scheduler (core/task/sched) uses
// the node of the slot's newest started task.
func (w *work) findHomes() []*item {
	isGitJob := w.service.GetSpec().GetTask().GetContainer().GetImage() == model.GitImage // it may have to stay on its last node
	if !volumespec.Stays(w.service.GetSpec().GetAnnotations()) && !isGitJob {
		return nil
	}
	newest := make(map[uint64]*item)
	for _, i := range w.tasks { // oldest first
		if model.Started(i.Task) {
			newest[i.GetSlot()] = i
		}
	}
	return slices.Collect(maps.Values(newest))
}

// needed returns the tasks of a slot that other decisions depend on:
//   - the newest, which determines whether the slot is in use;
//   - those that pin a slot to a node;
//   - those whose restart delay a held task is waiting for;
//   - the attempts that restart policies count, of the newest task's revision, of the update's, and of the one that
//     runs beside a canary;
//   - those that the running update replaced, and the last failure in a slot that it is to retry;
//   - failed moves whose target rebalancing still avoids;
//   - completed job tasks.
func (w *work) needed(s *slot, newest *item) []*item {
	needed := append([]*item{newest}, w.homes...)
	needed = append(needed, countedAttempts(s, newest)...)
	if last := w.lastAttempt(s); last != nil && !sameRevision(last, newest) { // an old task was restarted or moved since
		needed = append(needed, countedAttempts(s, last)...)
	}
	// Restarts do not see the records of canaries and failed moves.
	restarts := &slot{tasks: slices.DeleteFunc(slices.Clone(s.tasks), func(i *item) bool {
		return !i.live() && workload.MoveFailed(i.Task) != "" || workload.IsCanary(i.Task)
	})}
	if last := restarts.newest(); last != nil && !sameRevision(last, newest) {
		needed = append(needed, countedAttempts(s, last)...)
	}
	retrying := w.rollout.GetPaused() || w.resumesIn(s)
	for _, i := range slices.Backward(s.tasks) {
		if retrying && counted(i.Task) && w.inRollout(i) {
			needed, retrying = append(needed, i), false
		}
		if i.live() && i.GetDesiredState() == api.TaskState_READY {
			needed = append(needed, s.before(i), restarts.before(i))
		}
		inCurrentUpdate := w.updating() && w.inRollout(i)
		if before := s.before(i); before != nil && inCurrentUpdate && !w.inRollout(before) {
			needed = append(needed, before) // determines whether the update waits for the slot
		}
		if target := workload.MoveFailed(i.Task); target != "" && target != workload.AnyNode && !w.due(w.changed(i).Add(TargetCooldown)) {
			needed = append(needed, i)
		}
		if model.IsJob(w.service.GetSpec()) && completedTask(i) {
			needed = append(needed, i)
		}
	}
	return needed
}

// countedAttempts returns the tasks of a slot that the restart policy of one of them counts.
func countedAttempts(s *slot, last *item) (list []*item) {
	for _, i := range slices.Backward(s.tasks) {
		counts := sameRevision(i, last) && workload.StopReasonOf(i.Task) == "" && !i.repeatsStart()
		if counts && uint64(len(list)) <= last.GetSpec().GetRestart().GetMaxAttempts() {
			list = append(list, i)
		}
	}
	return list
}

// terminated reports whether a task has terminated, or was shut down before it reached a node.
func (i *item) terminated() bool {
	canceled := !i.assigned() && i.GetDesiredState() > api.TaskState_COMPLETE
	ended := i.stopped() || canceled
	return !i.gone && !i.live() && ended
}
