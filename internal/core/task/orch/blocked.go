package orch

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// refused reports whether the scheduler found no node for a task.
func refused(i *item) bool {
	exists := i != nil && !i.gone
	return exists && !i.assigned() && i.GetStatus().GetErr() != ""
}

// notServing reports whether a task has never served or no longer does: no node has reported its status, or its node is
// lost.
func (w *work) notServing(i *item) bool {
	return i.GetStatus().GetAppliedAt() == nil || w.nodeLost(i)
}

// idle reports whether a slot has live tasks and all of them are unschedulable.
func (w *work) idle(s *slot) bool {
	live := s.live()
	return len(live) > 0 && !slices.ContainsFunc(live, func(i *item) bool { return !refused(i) })
}

// unschedulableSlots returns the number of slots that an update does not wait for: those whose new task is
// unschedulable, up to the number of slots that were not serving before the update. It compares counts because it is
// arbitrary which slots get the available capacity.
func (w *work) unschedulableSlots(slots []*slot) int {
	var waiting, before int
	for _, s := range slots {
		first := slices.IndexFunc(s.tasks, w.inRollout)
		if first < 0 {
			continue
		}
		if refused(s.newest()) {
			waiting++
		}
		if last := s.before(s.tasks[first]); last == nil || w.notServing(last) {
			before++
		}
	}
	return min(waiting, before)
}

// blocksSuccessor reports whether the old task blocks the new task of a start-first update: the new task is
// unschedulable or fits only on a node that cannot start it, it might fit on the old task's node without that task, and no
// other task of the service is about to free capacity.
func (w *work) blocksSuccessor(s *slot, old, fresh *item) bool {
	noOtherNode := refused(fresh) || w.backOnFaultyNode(fresh) && !nodespec.CannotStart(w.Nodes[old.GetNodeId()])
	needsItsRoom := noOtherNode && w.roomWithout(old, fresh) || lacksAddress(fresh, old)
	if !needsItsRoom || slices.ContainsFunc(w.tasks, w.moving) || !w.mayStopFirst(s) {
		return false
	}
	rollout.FallBackToStopFirst(w.rollout, skepv1.Rollout_STOP_FIRST_NO_ROOM)
	return true
}

// moving reports whether a task is starting or stopping.
func (w *work) moving(i *item) bool {
	if !i.mayRun() || i.excluded || w.nodeLost(i) || w.backOnFaultyNode(i) {
		return false
	}
	return i.GetDesiredState() > api.TaskState_RUNNING || i.GetStatus().GetState() < api.TaskState_RUNNING
}

// roomWithout reports whether the old task might be what prevents the new one from being scheduled on its node. The
// scheduler makes the exact check.
func (w *work) roomWithout(old, fresh *item) bool {
	n := w.Nodes[old.GetNodeId()]
	if !model.TakesTasks(n) || !constraint.Satisfies(n, fresh.GetSpec()) {
		return false
	}
	wants := reserved(fresh)
	limitedPerNode := fresh.GetSpec().GetPlacement().GetMaxReplicas() > 0
	reserves := wants.GetNanoCpus() > 0 || wants.GetMemoryBytes() > 0 || len(wants.GetGeneric()) > 0
	return limitedPerNode || reserves || sharesHostPort(fresh, old)
}

func reserved(i *item) *api.Resources { return i.GetSpec().GetResources().GetReservations() }

// hostPort is a host-mode port that a task uses exclusively.
type hostPort struct {
	protocol api.PortConfig_Protocol
	port     uint32
}

func sharesHostPort(a, b *item) bool {
	taken := map[hostPort]bool{}
	for _, p := range hostPorts(a) {
		taken[p] = true
	}
	return slices.ContainsFunc(hostPorts(b), func(p hostPort) bool { return taken[p] })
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

// reportBlocked records what a running update waits for.
func (w *work) reportBlocked(slots []*slot) {
	if !w.updating() {
		return
	}
	code, text := w.obstacleWait()
	switch faulty := w.faultyNodeText(slots); {
	case text != "":
	case faulty != "":
		code, text = skepv1.RolloutWait_CODE_AVAILABILITY, faulty
	case slices.ContainsFunc(w.tasks, w.moving): // an unschedulable task may fit in a moment
		if w.rollout.GetWaiting().GetCode() == skepv1.RolloutWait_CODE_UNSCHEDULABLE {
			return
		}
	default:
		waiting := slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return !refused(s.newest()) || !w.inRollout(s.newest()) })
		if len(waiting) > 0 {
			code = skepv1.RolloutWait_CODE_UNSCHEDULABLE
			text = fmt.Sprintf("%s waits: %s", waiting[0].name(), waiting[0].newest().GetStatus().GetErr())
		}
		if len(waiting) > 1 {
			text += fmt.Sprintf(", and %d more", len(waiting)-1)
		}
	}
	w.waitFor(code, text)
}

// name returns the slot's display name.
func (s *slot) name() string {
	if s.node != "" {
		return "node " + s.node
	}
	return fmt.Sprintf("slot %d", s.number)
}
