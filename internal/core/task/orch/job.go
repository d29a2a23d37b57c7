package orch

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// iteration removes the tasks of earlier job iterations and returns the slots of the current one.
func (w *work) iteration(byNode bool) []*slot {
	want := w.service.GetJobStatus().GetJobIteration().GetIndex()
	for _, i := range w.tasks {
		if i.GetJobIteration().GetIndex() != want {
			w.desire(i, api.TaskState_REMOVE)
		}
	}
	return w.slots(byNode)
}

// replicatedJob reconciles a job whose tasks must complete a given number of times.
func (w *work) replicatedJob() {
	spec := w.service.GetSpec().GetReplicatedJob()
	slots := w.iteration(false)
	var completed, running uint64
	used := make(map[uint64]bool, len(slots))
	for _, s := range slots {
		used[s.number] = true
		w.restartJob(s)
		switch {
		case slices.ContainsFunc(s.tasks, completedTask):
			completed++
		case slices.ContainsFunc(s.tasks, wantedJobTask):
			running++
		case w.rollout.GetAbandoned():
			w.note(w.ServiceID, "slot %d failed, and so did its deployment", s.number)
		default:
			// The restart policy allows no more attempts. The task keeps its slot.
			w.note(w.ServiceID, "slot %d failed, and the restart policy allows no further attempt", s.number)
		}
	}
	most := spec.GetMaxConcurrent()
	if most == 0 {
		most = 1
	}
	if running >= most || completed+running >= spec.GetTotalCompletions() || w.rollout.GetAbandoned() {
		return
	}
	n := min(most-running, spec.GetTotalCompletions()-completed-running)
	made := 0
	for number := uint64(0); n > 0 && number < spec.GetTotalCompletions(); number++ {
		if used[number] {
			continue
		}
		if w.Limit > 0 && made >= w.Limit {
			w.due(w.now.Add(1))
			return
		}
		w.startJob(&slot{number: number})
		made++
		n--
	}
}

// globalJob reconciles a job that must complete once on every eligible node.
func (w *work) globalJob() {
	constraints, err := w.constraints()
	if err != nil {
		w.note(w.ServiceID, "%v", err)
		return
	}
	has := make(map[string]bool)
	w.places = 0
	for _, s := range w.iteration(true) {
		has[s.node] = true
		if slices.ContainsFunc(s.tasks, wantedJobTask) {
			w.places++
		}
		n := w.Nodes[s.node]
		switch {
		case n == nil:
			w.drop(s)
		case n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN || !constraint.MatchAll(constraints, n):
			ofTeam := constraint.Satisfies(n, &api.TaskSpec{Placement: &api.Placement{Constraints: w.TeamNodes}})
			for _, i := range s.tasks {
				if mayFinish := ofTeam && w.paced(i); !i.stopped() && !mayFinish {
					w.desire(i, api.TaskState_SHUTDOWN)
				}
			}
		case model.TakesTasks(n):
			w.restartJob(s)
			// A task that was shut down (by a drain, for example) is replaced regardless of the restart policy.
			if !slices.ContainsFunc(s.tasks, wantedJobTask) && !s.newest().endedItself() {
				w.startJob(s)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.Nodes)) {
		if n := w.Nodes[id]; has[id] || !model.TakesTasks(n) || !constraint.MatchAll(constraints, n) {
			continue
		}
		if w.room() == 0 {
			w.note(id, noMoreNodes)
			continue
		}
		w.places++
		w.startJob(&slot{node: id})
	}
}

// startJob adds a task to a slot and starts it unless it has to wait.
func (w *work) startJob(s *slot) {
	w.create(s)
	w.startHeld(s, api.TaskState_COMPLETE)
}

func completedTask(i *item) bool { return i.GetStatus().GetState() == api.TaskState_COMPLETE }

func wantedJobTask(i *item) bool {
	return i.inSlot() && i.GetDesiredState() <= api.TaskState_COMPLETE && !completedTask(i)
}

// restartJob replaces a slot's failed tasks and starts held ones. Once a task has completed, it stops any duplicates,
// such as a task on a node that was lost and has returned.
func (w *work) restartJob(s *slot) {
	if slices.ContainsFunc(s.tasks, completedTask) {
		for _, i := range s.tasks {
			if !i.stopped() {
				w.desire(i, api.TaskState_SHUTDOWN)
			}
		}
		return
	}
	w.resolveDuplicates(s, wantedJobTask)
	for _, i := range s.tasks {
		if !wantedJobTask(i) || !w.mustMove(i) {
			continue
		}
		if i.GetDesiredState() == api.TaskState_READY && i.stopped() && !w.delayOver(s, i) {
			continue
		}
		w.release(s, i)
	}
	// This also covers an earlier plan that shut down the last task and was truncated before it created a new one.
	if newest := s.newest(); !slices.ContainsFunc(s.tasks, wantedJobTask) && w.restartable(s, newest) {
		w.create(s)
	}
	w.startHeld(s, api.TaskState_COMPLETE)
}
