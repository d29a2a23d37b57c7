package orch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// This file switches between the two sets of a blue/green release. A standby task of the service's current revision
// takes over its slot. That is both the promotion of the new set, and the rollback to the old one.

// standbyTime is how long the old set keeps running after a switch.
const standbyTime = 5 * time.Minute

// switchSets activates the standby tasks that are up to date, and sets aside or stops the others.
func (w *work) switchSets(slots []*slot) {
	// If the switch needs several log entries, the old tasks stop after all new ones have become active.
	atomic := w.Limit == 0 || 2*len(slots) < w.Limit
	for _, s := range slots {
		if !slices.ContainsFunc(s.tasks, liveStandby) {
			continue
		}
		for _, i := range s.live() {
			if liveStandby(i) && !w.dirty(i) && w.usable(i) {
				w.activate(s, i, atomic)
			}
		}
		settled := slices.ContainsFunc(s.live(), func(i *item) bool { return !workload.Standby(i.Task) && !w.dirty(i) })
		for _, i := range s.live() {
			switch {
			case !workload.Standby(i.Task):
			case settled && w.usable(i) && !w.due(w.standbySince(i).Add(standbyTime)):
				s.setAside(i)
			default:
				w.desire(i, api.TaskState_SHUTDOWN)
			}
		}
	}
}

func liveStandby(i *item) bool { return i.live() && workload.Standby(i.Task) }

// usable reports whether a standby task could take over.
func (w *work) usable(i *item) bool {
	return workload.Ready(i.Task) && !w.nodeLost(i) && !w.nodeDrained(i)
}

// activate gives a standby task the traffic of its slot. An older task becomes the standby; a newer one has been rolled
// back, and stops.
func (w *work) activate(s *slot, active *item, atomic bool) {
	w.label(active, workload.StandbyLabel, "")
	for _, i := range s.live() {
		switch {
		case i == active:
		case !atomic:
			s.setAside(i)
			w.due(w.now.Add(1))
		case created(i.Task).Before(created(active.Task)):
			w.label(i, workload.StandbyLabel, "true")
		default:
			w.desire(i, api.TaskState_SHUTDOWN)
		}
	}
}

// activeSince returns when a task last took over as a standby, by the current leader's clock, or zero.
func (w *work) activeSince(i *item) time.Time {
	if workload.Standby(i.old) {
		return w.now
	}
	return w.Seen[i.GetId()].Standby
}

// standbySince returns when a task became the standby, by the current leader's clock.
func (w *work) standbySince(i *item) time.Time {
	if !workload.Standby(i.old) {
		return w.now
	}
	return later(w.Seen[i.GetId()].Standby, w.Began)
}
