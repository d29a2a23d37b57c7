package orch

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
)

// slot is the position of one running task: a slot number, or a node in the global modes. It also holds the earlier
// tasks of that position.
type slot struct {
	number uint64
	node   string
	tasks  []*item // oldest first
}

// place identifies a slot.
type place struct {
	number uint64
	node   string
}

func (s *slot) key() place { return place{s.number, s.node} }

// slots groups the tasks by slot and returns the slots in order. Tasks that are being removed are left out; those that
// may still be running are recorded in w.leaving.
func (w *work) slots(byNode bool) []*slot {
	w.leaving = make(map[place][]*item)
	placeOf := func(i *item) place {
		if byNode {
			return place{node: i.GetNodeId()}
		}
		return place{number: i.GetSlot()}
	}
	for _, t := range w.Former {
		if i := (&item{Task: t, old: t}); i.mayRun() {
			w.leaving[placeOf(i)] = append(w.leaving[placeOf(i)], i)
		}
	}
	type placed struct {
		place
		age int // its index in w.tasks
	}
	staying := make([]placed, 0, len(w.tasks))
	for age, i := range w.tasks {
		switch k := placeOf(i); {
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
		if len(list) == 0 || list[len(list)-1].key() != p.place {
			list = append(list, &slot{number: p.number, node: p.node})
		}
		s := list[len(list)-1]
		s.tasks = append(s.tasks, w.tasks[p.age])
	}
	return list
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
