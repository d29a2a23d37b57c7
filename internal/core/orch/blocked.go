package orch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// refused reports whether the scheduler found no node for a task.
func refused(i *item) bool {
	return i != nil && !i.gone && i.GetStatus().GetState() < api.TaskState_ASSIGNED && i.GetStatus().GetErr() != ""
}

// nowhere reports whether a task has never served or no longer does: no node has reported its status, or its node is
// lost.
func (w *work) nowhere(i *item) bool {
	return i.GetStatus().GetAppliedAt() == nil || w.nodeLost(i)
}

// idle reports whether a slot has live tasks and all of them are unschedulable.
func (w *work) idle(s *slot) bool {
	live := s.live()
	return len(live) > 0 && !slices.ContainsFunc(live, func(i *item) bool { return !refused(i) })
}

// hopeless returns the number of slots that an update does not wait for: those whose new task is unschedulable, up to
// the number of slots that were not serving before the update. It compares counts because it is arbitrary which slots
// get the available capacity.
func (w *work) hopeless(slots []*slot) int {
	var waiting, before int
	for _, s := range slots {
		first := slices.IndexFunc(s.tasks, w.fromCurrentUpdate)
		if first < 0 {
			continue
		}
		if refused(s.newest()) {
			waiting++
		}
		if last := s.before(s.tasks[first]); last == nil || w.nowhere(last) {
			before++
		}
	}
	return min(waiting, before)
}

// blocksSuccessor reports whether the old task blocks the new task of a start-first update: the new task is
// unschedulable, it might fit on the old task's node without that task, and no other task of the service is about to
// free capacity.
func (w *work) blocksSuccessor(old, fresh *item) bool {
	if !refused(fresh) || !w.roomWithout(old, fresh) || slices.ContainsFunc(w.tasks, w.moving) {
		return false
	}
	w.crowded = noRoom
	return true
}

// moving reports whether a task is starting or stopping.
func (w *work) moving(i *item) bool {
	if !i.mayRun() || i.spared || w.nodeLost(i) {
		return false
	}
	return i.GetDesiredState() > api.TaskState_RUNNING || i.GetStatus().GetState() < api.TaskState_RUNNING
}

// roomWithout reports whether the old task might be what prevents the new one from being scheduled on its node. The
// scheduler makes the exact check.
func (w *work) roomWithout(old, fresh *item) bool {
	n := w.Nodes[old.GetNodeId()]
	if !model.TakesTasks(n) || !satisfies(n, fresh.GetSpec()) {
		return false
	}
	wants := reserved(fresh)
	return fresh.GetSpec().GetPlacement().GetMaxReplicas() > 0 || wants.GetNanoCpus() > 0 || wants.GetMemoryBytes() > 0 ||
		len(wants.GetGeneric()) > 0 ||
		slices.ContainsFunc(hostPorts(fresh), func(p hostPort) bool { return slices.Contains(hostPorts(old), p) })
}

func reserved(i *item) *api.Resources { return i.GetSpec().GetResources().GetReservations() }

// hostPort is a host-mode port that a task uses exclusively.
type hostPort struct {
	protocol api.PortConfig_Protocol
	port     uint32
}

func hostPorts(i *item) []hostPort {
	var out []hostPort
	for _, p := range i.GetEndpoint().GetSpec().GetPorts() {
		if p.GetPublishMode() == api.PortConfig_HOST && p.GetPublishedPort() > 0 {
			out = append(out, hostPort{p.GetProtocol(), p.GetPublishedPort()})
		}
	}
	return out
}

// The reasons why a start-first update falls back to stop-first in some slots.
const (
	noRoom  = "old tasks stop first where no node has room for both"
	noLimit = "old tasks stop first, because running both would exceed the stack's limit"
)

// reasonMark separates an update's status message from the reasons appended to it.
const reasonMark = "; "

// reportBlocked appends the reasons why a running update is blocked to its status message.
func (w *work) reportBlocked(slots []*slot) {
	if !w.updating() {
		return
	}
	now := w.service.GetUpdateStatus().GetMessage()
	message, about, _ := strings.Cut(now, reasonMark)
	for _, why := range []string{noRoom, noLimit} {
		if w.crowded == why || w.crowded == "" && strings.HasPrefix(about, why) {
			message += reasonMark + why
		}
	}
	if slices.ContainsFunc(w.tasks, w.moving) { // an unschedulable task may fit in a moment
		if w.crowded == "" {
			return
		}
		slots = nil
	}
	waiting := slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return !refused(s.newest()) || !w.fromCurrentUpdate(s.newest()) })
	if len(waiting) > 0 {
		message += fmt.Sprintf("%s%s waits: %s", reasonMark, waiting[0].name(), waiting[0].newest().GetStatus().GetErr())
	}
	if len(waiting) > 1 {
		message += fmt.Sprintf(", and %d more", len(waiting)-1)
	}
	w.setMessage(message)
}

// name returns the slot's display name.
func (s *slot) name() string {
	if s.node != "" {
		return "node " + s.node
	}
	return fmt.Sprintf("slot %d", s.number)
}
