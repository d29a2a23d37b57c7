package orch

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// replicated reconciles a replicated service.
func (w *work) replicated() {
	w.adoptConstraints()
	slots := w.slots(false)
	w.findCanaries(slots)
	w.switchSets(slots)
	w.continueMoves(slots)
	occupied, dead := w.occupancy(slices.DeleteFunc(slots, func(s *slot) bool { return len(s.tasks) == 0 }))
	for _, s := range occupied {
		w.restart(s)
	}
	want := w.service.GetSpec().GetReplicated().GetReplicas()
	if want > 0 && slices.ContainsFunc(dead, w.hasData) { // no other slot may take its place
		occupied = append(occupied, w.grow(occupied, dead, 1)...)
	}
	switch have := uint64(len(occupied)); {
	case have < want:
		occupied = append(occupied, w.grow(occupied, dead, want-have)...)
	case have > want:
		occupied = w.shrink(occupied, want)
	}
	for _, s := range dead {
		if len(s.live()) == 0 { // the slot was not reused
			w.drop(s)
		}
	}
	w.places = len(occupied)
	w.countAvailability(occupied)
	roll := w.update
	if w.canary != nil {
		roll = w.runCanaries
	}
	if roll(occupied) { // the spec was rolled back, or the canaries were promoted: start over
		w.reset()
		w.replicated()
		return
	}
	w.beginMoves(occupied)
	for _, s := range occupied {
		w.startHeld(s, api.TaskState_RUNNING)
	}
}

// occupancy partitions the slots into used and unused. A slot whose last task will not be restarted remains in use.
func (w *work) occupancy(all []*slot) (occupied, dead []*slot) {
	for _, s := range all {
		newest := s.newest()
		switch {
		case len(s.live()) > 0, workload.Evicted(newest.Task):
			occupied = append(occupied, s)
		case !w.replaceable(s, newest):
			occupied = append(occupied, s)
		default:
			dead = append(dead, s)
		}
	}
	return occupied, dead
}

// replaceable reports whether a slot's last task gets a replacement: either the restart policy allows one, or a user
// requested a rollback after the task was created.
func (w *work) replaceable(s *slot, i *item) bool {
	predatesRollback := w.rollout.GetKind() == rollout.Rollback && w.updating() && !w.inRollout(i)
	return w.restartable(s, i) || predatesRollback
}

// grow fills n more slots and returns them: KeptSlot first, and then the lowest free numbers.
func (w *work) grow(occupied, dead []*slot, n uint64) []*slot {
	used := make(map[uint64]bool, len(occupied))
	for _, s := range occupied {
		used[s.number] = true
	}
	old := make(map[uint64]*slot, len(dead))
	for _, s := range dead {
		old[s.number] = s
	}
	var out []*slot
	for next := uint64(0); n > 0; next++ {
		number := cmp.Or(next, w.KeptSlot)
		if number == 0 || used[number] {
			continue
		}
		used[number] = true
		if w.Limit > 0 && len(out) >= w.Limit {
			w.due(w.now.Add(1))
			break
		}
		s := old[number]
		if s == nil {
			s = &slot{number: number}
		}
		w.create(s)
		out = append(out, s)
		n--
	}
	return out
}

// shrink keeps n slots and removes the others. It keeps KeptSlot, and then the lowest if slots have data of their own,
// even if they do not run: scaling up and down again must not exchange one for another.
func (w *work) shrink(occupied []*slot, n uint64) []*slot {
	byNumber := func(a, b *slot) int { return cmp.Compare(a.number, b.number) }
	spec := w.service.GetSpec()
	grouped := slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), volumespec.IsGroupMount)
	if w.Protected || volumespec.Stays(spec.GetAnnotations()) || grouped || volumespec.HasImplicit(spec.GetTask()) {
		slices.SortFunc(occupied, byNumber)
	} else {
		occupied = w.bestFirst(occupied)
	}
	if i := slices.IndexFunc(occupied, w.hasData); i > 0 {
		occupied = slices.Concat(occupied[i:i+1], occupied[:i], occupied[i+1:])
	}
	for _, s := range occupied[n:] {
		w.drop(s)
	}
	return slices.SortedFunc(slices.Values(occupied[:n]), byNumber)
}

// hasData reports whether a slot has the service's data.
func (w *work) hasData(s *slot) bool { return s.number == w.KeptSlot }

// bestFirst orders slots by preference for keeping them: by how reliably they serve, and then so that the tasks are spread
// most evenly over the nodes.
func (w *work) bestFirst(occupied []*slot) []*slot {
	type ranked struct {
		*slot
		class int
		rank  int // 1 for the first slot on its node, and so on
	}
	list := make([]ranked, 0, len(occupied))
	for _, s := range occupied {
		list = append(list, ranked{s, w.reliability(s), len(occupied) + 1})
	}
	slices.SortStableFunc(list, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.number, b.number)) })
	perNode := make(map[string]int)
	for n, r := range list {
		if i := r.serving(); i != nil && i.GetNodeId() != "" {
			perNode[i.GetNodeId()]++
			list[n].rank = perNode[i.GetNodeId()]
		}
	}
	slices.SortStableFunc(list, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.rank, b.rank)) })
	for i, r := range list {
		occupied[i] = r.slot
	}
	return occupied
}

// reliability classifies a slot, from 0 if a task serves it that is known to run, to 3 if no task runs.
func (w *work) reliability(s *slot) int {
	switch {
	case slices.ContainsFunc(s.tasks, func(i *item) bool { return w.serves(i) && !w.inUnfinishedRollout(i) }):
		return 0
	case w.ready(s), slices.ContainsFunc(s.tasks, w.returned):
		return 1
	case s.running(), slices.ContainsFunc(s.aside, runsAside):
		return 2
	default:
		return 3
	}
}

// inUnfinishedRollout reports whether a running task belongs to a rollout that has not succeeded, and may be about to
// fail.
func (w *work) inUnfinishedRollout(i *item) bool {
	for _, r := range w.rollouts.GetRollouts() {
		if rollout.Owns(r, i.Task) && !r.GetStable() && r.GetKind() != rollout.Create {
			return r != w.rollout || r.GetCause() != nil || w.now.Sub(w.changed(i)) < w.monitor()
		}
	}
	return false
}

// drop removes all tasks of a slot.
func (w *work) drop(s *slot) {
	for _, i := range slices.Concat(s.tasks, s.aside) {
		w.desire(i, api.TaskState_REMOVE)
	}
}

// runsAside reports whether a task that is set aside, such as a canary, runs and is meant to.
func runsAside(i *item) bool {
	return !i.gone && i.GetDesiredState() == api.TaskState_RUNNING && i.GetStatus().GetState() == api.TaskState_RUNNING
}
