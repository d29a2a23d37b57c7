package orch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// This file switches between the two sets of a blue/green release. An inactive task of the service's current revision
// takes over its slot. That is both the promotion of the new set, and the rollback to the old one.

// inactiveTime is how long the old set keeps running after a switch.
const inactiveTime = 5 * time.Minute

// switchSets activates the inactive tasks that are up to date, and sets aside or stops the others.
func (w *work) switchSets(slots []*slot) {
	// If the switch needs several log entries, the old tasks stop after all new ones have become active.
	atomic := w.Limit == 0 || 2*len(slots) < w.Limit
	for _, s := range slots {
		if !slices.ContainsFunc(s.tasks, liveInactive) {
			continue
		}
		for _, i := range s.live() {
			if liveInactive(i) && !w.dirty(i) && w.usable(i) {
				w.activate(s, i, atomic)
			}
		}
		settled := slices.ContainsFunc(s.live(), func(i *item) bool { return !workload.Inactive(i.Task) && !w.dirty(i) })
		for _, i := range s.live() {
			switch {
			case !workload.Inactive(i.Task):
			case settled && w.usable(i) && !w.due(w.inactiveSince(i).Add(inactiveTime)):
				s.setAside(i)
			default:
				w.desire(i, api.TaskState_SHUTDOWN)
			}
		}
	}
}

func liveInactive(i *item) bool { return i.live() && workload.Inactive(i.Task) }

// usable reports whether an inactive task could take over.
func (w *work) usable(i *item) bool {
	return workload.Ready(i.Task) && !w.nodeLost(i) && !w.mustLeave(i)
}

// activate gives an inactive task the traffic of its slot. An older task becomes inactive; a newer one has been rolled
// back, and stops.
func (w *work) activate(s *slot, active *item, atomic bool) {
	w.label(active, workload.InactiveLabel, "")
	for _, i := range s.live() {
		switch {
		case i == active:
		case !atomic:
			s.setAside(i)
			w.due(w.now.Add(1))
		case created(i.Task).Before(created(active.Task)):
			w.label(i, workload.InactiveLabel, "true")
		default:
			w.desire(i, api.TaskState_SHUTDOWN)
		}
	}
}

// activeSince returns when a task was last activated, by the current leader's clock, or zero.
func (w *work) activeSince(i *item) time.Time {
	if workload.Inactive(i.old) {
		return w.now
	}
	return w.Seen[i.GetId()].Switched
}

// inactiveSince returns when a task became inactive, by the current leader's clock.
func (w *work) inactiveSince(i *item) time.Time {
	if !workload.Inactive(i.old) {
		return w.now
	}
	return later(w.Seen[i.GetId()].Switched, w.Began)
}
