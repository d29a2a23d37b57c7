package orch

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
)

// slot is the position of one running task: a slot number, or a node in the global modes. It also holds the earlier
// tasks of that position.
type slot struct {
	number uint64
	node   string
	tasks  []*item // oldest first
	// aside are tasks that the rules for restarts and updates do not see: the replacement of a move, a canary, an
	// inactive blue/green task, and the records of those that failed.
	aside  []*item
	move   *move // nil unless a move is in progress
	canary *item // may be nil
}

// slotKey identifies a slot.
type slotKey struct {
	number uint64
	node   string
}

func (s *slot) key() slotKey { return slotKey{s.number, s.node} }

// ref identifies the slot in a rollout record.
func (s *slot) ref() *skepv1.RolloutSlot {
	return &skepv1.RolloutSlot{Number: s.number, NodeId: s.node}
}

// slots groups the tasks by slot and returns the slots in order. Tasks that are being removed are left out; those that
// may still be running are recorded in w.leaving.
func (w *work) slots(byNode bool) []*slot {
	w.leaving = make(map[slotKey][]*item)
	keyOf := func(i *item) slotKey {
		if byNode {
			return slotKey{node: i.GetNodeId()}
		}
		return slotKey{number: i.GetSlot()}
	}
	for _, t := range w.Former {
		if i := (&item{Task: t, old: t}); i.mayRun() {
			w.leaving[keyOf(i)] = append(w.leaving[keyOf(i)], i)
		}
	}
	type placed struct {
		slotKey
		age int // its index in w.tasks
	}
	staying := make([]placed, 0, len(w.tasks))
	for age, i := range w.tasks {
		switch k := keyOf(i); {
		case !i.gone && i.GetDesiredState() < api.TaskState_REMOVE:
			staying = append(staying, placed{k, age})
		case i.mayRun():
			w.leaving[k] = append(w.leaving[k], i)
		}
	}
	slices.SortFunc(staying, func(a, b placed) int {
		if a.number != b.number {
			return cmp.Compare(a.number, b.number)
		}
		return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.age, b.age))
	})
	list := make([]*slot, 0, len(staying))
	for _, p := range staying {
		if len(list) == 0 || list[len(list)-1].key() != p.slotKey {
			list = append(list, &slot{number: p.number, node: p.node})
		}
		s := list[len(list)-1]
		s.tasks = append(s.tasks, w.tasks[p.age])
	}
	return list
}

// find returns the task with an ID, or nil.
func (s *slot) find(id string) *item {
	if at := slices.IndexFunc(s.tasks, func(i *item) bool { return i.GetId() == id }); at >= 0 {
		return s.tasks[at]
	}
	return nil
}

// setAside moves a task from s.tasks to s.aside.
func (s *slot) setAside(i *item) {
	i.excluded = true
	s.tasks, s.aside = slices.DeleteFunc(s.tasks, func(o *item) bool { return o == i }), append(s.aside, i)
}

// forgetEnded sets a task aside if it has ended and is not the slot's only one.
func (s *slot) forgetEnded(i *item) {
	if !i.mayRun() && len(s.tasks) > 1 {
		s.setAside(i)
	}
}

// restore reverses setAside.
func (s *slot) restore(i *item) {
	i.excluded = false
	s.aside = slices.DeleteFunc(s.aside, func(o *item) bool { return o == i })
	at, _ := slices.BinarySearchFunc(s.tasks, i, func(a, b *item) int { return cmp.Or(created(a.Task).Compare(created(b.Task)), -1) })
	s.tasks = slices.Insert(s.tasks, at, i)
}

// live returns the tasks that are meant to run, oldest first.
func (s *slot) live() []*item {
	var out []*item
	for _, i := range s.tasks {
		if i.live() {
			out = append(out, i)
		}
	}
	return out
}

// newest returns the most recently created task, or nil if the slot is empty.
func (s *slot) newest() *item {
	for _, v := range slices.Backward(s.tasks) {
		if !v.gone {
			return v
		}
	}
	return nil
}

// running reports whether the slot has a live task that is running.
func (s *slot) running() bool {
	return slices.ContainsFunc(s.tasks, func(i *item) bool {
		return i.live() && i.GetStatus().GetState() == api.TaskState_RUNNING
	})
}
