package orch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides the first phase of an update with workload.CanaryLabel. A canary runs beside the old task of its slot,
// and is set aside: the other rules see only the old tasks, and create more of them from the previous spec. A promotion
// removes the canaries' label, which turns them into the first tasks of an ordinary update.

const (
	// minRequests is the number of requests to the canaries from which their errors are compared with the old tasks'.
	minRequests = 100
	// errorMargin is by how much the canaries' share of 5xx responses may exceed that of the old tasks.
	errorMargin = 0.02
	// trafficInterval is how often they are compared.
	trafficInterval = 2 * time.Second
)

// findCanaries sets w.canary if the update is in its canary phase, and sets the canaries aside. After that phase, it
// stops them or makes them ordinary tasks.
func (w *work) findCanaries(slots []*slot) {
	w.canary = nil
	if c, ok := workload.CanaryOf(w.service.GetSpec().GetAnnotations()); ok && w.inCanaryPhase(slots) {
		w.canary = &c
	} else {
		rollout.EndCanaries(w.rollout)
	}
	upToDate := func(i *item) bool { return !workload.IsCanary(i.Task) && !w.dirty(i) }
	for _, s := range slots {
		if !slices.ContainsFunc(s.tasks, func(i *item) bool { return workload.IsCanary(i.Task) }) {
			continue
		}
		for _, i := range slices.Clone(s.tasks) {
			switch {
			case !workload.IsCanary(i.Task):
			case !i.live() || w.dirty(i) || i.retried():
				w.desire(i, api.TaskState_SHUTDOWN)
				s.forgetEnded(i)
			case w.canary == nil && !model.Started(i.Task) && slices.ContainsFunc(s.live(), upToDate):
				w.discard(s, i) // the old task is up to date after all, as when its node has come to meet new constraints
			case w.canary == nil:
				w.label(i, workload.CanaryTaskLabel, "")
			case w.lostItsNode(i) || !w.fitsCanaryPhase(s, i):
				w.discard(s, i)
			default:
				s.canary = i
				s.setAside(i)
			}
		}
	}
}

// lostItsNode reports whether a task's node is lost, may no longer run it, or has made it fail.
func (w *work) lostItsNode(i *item) bool {
	failedByNode := i.stopped() && i.because(reason.NodeFault)
	return w.nodeLost(i) || w.mustLeave(i) || failedByNode
}

// fitsCanaryPhase reports whether a canary has another task in its slot, and is of the kind that the service asks for.
func (w *work) fitsCanaryPhase(s *slot, i *item) bool {
	return len(s.tasks) != 1 && workload.Inactive(i.Task) == w.canary.All
}

// inCanaryPhase reports whether a rollout has old tasks to protect, and has not been promoted.
func (w *work) inCanaryPhase(slots []*slot) bool {
	beforePromotion := w.rollout.GetPhase() == rollout.Pending || rollout.HasCanaries(w.rollout)
	if w.service.GetPreviousSpec() == nil || w.fenced() || !beforePromotion {
		return false
	}
	var old, canaries bool
	for _, s := range slots {
		for _, i := range s.live() {
			switch {
			case workload.IsCanary(i.Task):
				canaries = canaries || !w.dirty(i)
			case !w.dirty(i):
				return false
			default:
				old = true
			}
		}
	}
	return old || canaries || rollout.HasCanaries(w.rollout)
}

// runCanaries starts the canaries and judges them. It reports whether it promoted them or rolled the service back, in
// which case the caller must start over.
func (w *work) runCanaries(slots []*slot) (ended bool) {
	if w.begin(slots); w.rollout.GetPhase() == rollout.Pending { // the old tasks have just been scaled away
		return w.update(slots)
	}
	if w.awaitsSlots(slots) || len(slots) == 0 {
		rollout.ObserveCanaries(w.rollout, false)
		return false
	}
	errorRate, judged := w.compareTraffic(slots)
	route, _ := w.failedRoute(false)
	errorRate = cmp.Or(errorRate, route)
	if failed, why := w.failedCanary(slots); cmp.Or(why, errorRate) != "" {
		rollout.NoteFailure(w.rollout, w.cause(skepv1.RolloutCause_CODE_CANARY_FAILED, failed, "the canary failed: "+cmp.Or(why, errorRate)))
		if w.canRollBack() {
			w.rollBack()
			return true
		}
		rollout.PauseForFailure(w.rollout)
		w.addCanaries(slots, 0)
	}
	if w.paused() {
		w.note(w.ServiceID, "%s", rollout.Message(w.rollout))
		return false
	}
	want := w.canary.Of(len(slots))
	code, obstacle := skepv1.RolloutWait_CODE_CANARIES, ""
	if !w.addCanaries(slots, want) {
		code, obstacle = skepv1.RolloutWait_CODE_CANARY_QUOTA, "another one would exceed the stack's limit, which `skep limit ls` shows"
	}
	ready, since, observed := 0, w.Began, true
	for _, s := range slots {
		switch {
		case s.canary == nil:
		case workload.Ready(s.canary.Task):
			node := s.canary.GetNodeId()
			ready, since = ready+1, later(since, later(w.changed(s.canary), w.nodeSince(node)))
			observed = observed && w.Nodes[node].GetStatus().GetState() == api.NodeStatus_READY
		case obstacle == "" && s.canary.GetStatus().GetErr() != "":
			obstacle = "a canary is " + progress(s.canary)
		}
	}
	details := []string{fmt.Sprintf("%d of %d canaries ready", ready, want)}
	rollout.ObserveCanaries(w.rollout, ready >= want && (observed || w.canary.Promote == 0))
	switch end := since.Add(w.canary.Promote); {
	case ready < want:
		details = append(details, obstacle)
	case w.canary.Promote == 0:
		code, details = skepv1.RolloutWait_CODE_PROMOTION, append(details, "waiting for promotion")
	case !observed: // the canary may have failed since its node last reported
		details = append(details, "waiting for a canary's node to report")
	case w.due(end):
		return rollout.Promote(w.rollout)
	default:
		whole := (end.Sub(w.now) - 1).Truncate(time.Minute)
		w.due(end.Add(-whole))
		code, details = skepv1.RolloutWait_CODE_PROMOTION_TIME, append(details, fmt.Sprintf("promotion in %d min or less", whole/time.Minute+1))
	}
	comparesTraffic := w.Traffic != nil && !w.canary.All
	if ready >= want && comparesTraffic && !judged {
		details = append(details, fmt.Sprintf("health alone decides until they have served %d requests", minRequests))
	}
	details = slices.DeleteFunc(details, func(d string) bool { return d == "" })
	w.waitFor(code, strings.Join(details, ", "))
	return false
}

// addCanaries adds or removes canaries until there are as many as wanted. It reports whether the stack's quota allows
// that.
func (w *work) addCanaries(slots []*slot, want int) (fit bool) {
	fit = true
	for _, s := range slots {
		switch {
		case s.canary == nil:
		case want > 0:
			want--
		default:
			s.restore(s.canary)
			w.discard(s, s.canary)
			s.canary = nil
		}
	}
	room := w.roomBeside(slots)
	for _, s := range slots {
		if s.canary == nil && want > 0 {
			if room == 0 {
				fit = false
				continue
			}
			w.addCanary(s)
			want, room = want-1, room-1
		}
		if s.canary != nil && s.canary.heldBack() && w.fitsQuota(s.canary) {
			w.desire(s.canary, api.TaskState_RUNNING)
		}
	}
	return fit
}

func (w *work) addCanary(s *slot) {
	s.canary = w.addOf(w.service, s)
	s.setAside(s.canary)
	model.SetTaskLabel(s.canary.Task, workload.CanaryTaskLabel, "true")
	if old := s.serving(); old != nil {
		model.SetTaskLabel(s.canary.Task, workload.StartsBesideLabel, old.GetId())
	}
	if w.canary.All {
		model.SetTaskLabel(s.canary.Task, workload.InactiveLabel, "true")
	}
}

// failedCanary returns a canary that has ended, turned unready or not become ready in time, and describes that.
func (w *work) failedCanary(slots []*slot) (*item, string) {
	for _, s := range slots {
		switch i := s.canary; {
		case i == nil:
		case i.stopped():
			return i, fmt.Sprintf("task %s ended (%s)", i.GetId(), progress(i))
		case i.GetStatus().GetState() == api.TaskState_RUNNING && !workload.Ready(i.Task):
			return i, fmt.Sprintf("task %s is %s", i.GetId(), i.GetStatus().GetErr())
		case w.neverReady(i):
			return i, notReadyText(i)
		}
	}
	return nil, ""
}

// compareTraffic describes the canaries' 5xx responses if they are too many, and otherwise returns "". judged reports
// whether there were enough requests to compare.
func (w *work) compareTraffic(slots []*slot) (excess string, judged bool) {
	if w.Traffic == nil || w.canary.All {
		return "", false
	}
	w.due(w.now.Add(trafficInterval))
	var canaries, old Traffic
	for _, s := range slots {
		if s.canary != nil {
			canaries.add(w.Traffic(s.canary.GetId()))
		}
		for _, i := range s.live() {
			old.add(w.Traffic(i.GetId()))
		}
	}
	if canaries.Requests < minRequests {
		return "", false
	}
	if canaries.errorRate() <= old.errorRate()+errorMargin {
		return "", true
	}
	return fmt.Sprintf("%.1f%% of %d responses were 5xx, against %.1f%% of the old tasks'",
		100*canaries.errorRate(), canaries.Requests, 100*old.errorRate()), true
}

// Traffic counts the requests that the routers have sent to a task.
type Traffic struct {
	Requests uint64
	// Errors counts the responses with a status from 500 on.
	Errors uint64
}

func (t *Traffic) add(other Traffic) {
	t.Requests, t.Errors = t.Requests+other.Requests, t.Errors+other.Errors
}

func (t *Traffic) errorRate() float64 { return float64(t.Errors) / float64(max(1, t.Requests)) }

// template returns the service whose spec new tasks get. In the canary phase that is the previous one.
func (w *work) template() *api.Service {
	if w.canary == nil {
		return w.service
	}
	return &api.Service{
		Id: w.ServiceID, Spec: w.service.GetPreviousSpec(), SpecVersion: cmp.Or(w.service.GetPreviousSpecVersion(), new(api.Version)),
	}
}
