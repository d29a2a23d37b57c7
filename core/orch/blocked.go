package orch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// refused reports whether the scheduler found no node for a task.
func refused(i *item) bool {
	return i != nil && !i.gone && i.GetStatus().GetState() < api.TaskState_ASSIGNED && i.GetStatus().GetErr() != ""
}

// nowhere reports whether a task has served nobody, or does so no more: no node has said
// anything about it, or its node is lost.
func (w *work) nowhere(i *item) bool {
	return i.GetStatus().GetAppliedAt() == nil || w.nodeLost(i)
}

// idle reports whether nothing of a slot serves or is about to.
func (w *work) idle(s *slot) bool {
	live := s.live()
	return len(live) > 0 && !slices.ContainsFunc(live, func(i *item) bool { return !refused(i) })
}

// hopeless returns how many slots an update does not wait for: no node takes their new tasks, and
// as many slots served nobody before it. Which of them find room is chance.
func (w *work) hopeless(slots []*slot) int {
	var waiting, before int
	for _, s := range slots {
		first := slices.IndexFunc(s.tasks, w.ours)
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

// inTheWay reports whether a new task, which is to start first, cannot start because of the old
// one: no node can take it, the old one's could without that, and nothing else of the service
// is about to make room.
func (w *work) inTheWay(old, fresh *item) bool {
	if !refused(fresh) || !w.roomWithout(old, fresh) || slices.ContainsFunc(w.tasks, w.moving) {
		return false
	}
	w.crowded = noRoom
	return true
}

// moving reports whether a task is about to run, or to end.
func (w *work) moving(i *item) bool {
	if !i.mayRun() || i.spared || w.nodeLost(i) {
		return false
	}
	return i.GetDesiredState() > api.TaskState_RUNNING || i.GetStatus().GetState() < api.TaskState_RUNNING
}

// roomWithout reports whether the old task may be what keeps the new one from its node. The
// scheduler finds out whether it is.
func (w *work) roomWithout(old, fresh *item) bool {
	n := w.Nodes[old.GetNodeId()]
	if !model.TakesTasks(n) || !satisfies(n, fresh.GetSpec()) {
		return false
	}
	wants := reserved(fresh)
	return fresh.GetSpec().GetPlacement().GetMaxReplicas() > 0 || wants.GetNanoCpus() > 0 || wants.GetMemoryBytes() > 0 || len(wants.GetGeneric()) > 0 ||
		slices.ContainsFunc(hostPorts(fresh), func(p hostPort) bool { return slices.Contains(hostPorts(old), p) })
}

func reserved(i *item) *api.Resources { return i.GetSpec().GetResources().GetReservations() }

// hostPort is a port of a node that a task has for itself.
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

// Why an update does not keep to its order everywhere.
const (
	noRoom  = "old tasks stop first where no node has room for both"
	noLimit = "old tasks stop first, as the limit of the stack has no room for both"
)

// reasonMark parts what an update does from what there is to say about it.
const reasonMark = "; "

// tell has the message of a running update say what holds it up.
func (w *work) tell(slots []*slot) {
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
	if slices.ContainsFunc(w.tasks, w.moving) { // what is refused may have room in a moment
		if w.crowded == "" {
			return
		}
		slots = nil
	}
	waiting := slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return !refused(s.newest()) || !w.ours(s.newest()) })
	if len(waiting) > 0 {
		message += fmt.Sprintf("%s%s waits: %s", reasonMark, waiting[0].name(), waiting[0].newest().GetStatus().GetErr())
	}
	if len(waiting) > 1 {
		message += fmt.Sprintf(", and %d more", len(waiting)-1)
	}
	if message != now {
		w.editService().UpdateStatus.Message = message
	}
}

// name is what people call a slot.
func (s *slot) name() string {
	if s.node != "" {
		return "node " + s.node
	}
	return fmt.Sprintf("slot %d", s.number)
}
