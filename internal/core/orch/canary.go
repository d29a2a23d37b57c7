package orch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// This file decides the first phase of an update with model.CanaryLabel. A canary runs beside the old task of its slot,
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

// NoRoomForCanary ends the message of an update whose canaries do not fit into the stack's quota.
const NoRoomForCanary = "another one would exceed the stack's limit, which `skep limit ls` shows"

// findCanaries sets w.canary if the update is in its canary phase, and sets the canaries aside. After that phase, it
// stops them or makes them ordinary tasks.
func (w *work) findCanaries(slots []*slot) {
	w.canary = nil
	if c, ok := model.CanaryOf(w.service.GetSpec().GetAnnotations()); ok && w.inCanaryPhase(slots) {
		w.canary = &c
	}
	upToDate := func(i *item) bool { return !model.IsCanary(i.Task) && !w.dirty(i) }
	for _, s := range slots {
		if !slices.ContainsFunc(s.tasks, func(i *item) bool { return model.IsCanary(i.Task) }) {
			continue
		}
		for _, i := range slices.Clone(s.tasks) {
			switch {
			case !model.IsCanary(i.Task):
			case !i.live() || w.dirty(i):
				w.desire(i, api.TaskState_SHUTDOWN)
				s.forgetEnded(i)
			case w.canary == nil && !model.Started(i.Task) && slices.ContainsFunc(s.live(), upToDate):
				w.discard(s, i) // the old task is up to date after all, as when its node has come to meet new constraints
			case w.canary == nil:
				w.label(i, model.CanaryTaskLabel, "")
			case w.nodeLost(i) || w.nodeDrained(i) || len(s.tasks) == 1 || model.Standby(i.Task) != w.canary.All:
				w.discard(s, i)
			default:
				s.canary = i
				s.setAside(i)
			}
		}
	}
}

// inCanaryPhase reports whether an update has old tasks to protect, and has not begun to replace them.
func (w *work) inCanaryPhase(slots []*slot) bool {
	u := w.service.GetUpdateStatus()
	if w.service.GetPreviousSpec() == nil || w.fenced() ||
		u != nil && u.GetState() != api.UpdateStatus_UPDATING && u.GetState() != api.UpdateStatus_PAUSED ||
		strings.HasPrefix(u.GetMessage(), model.CanaryPromoted) || strings.HasPrefix(u.GetMessage(), model.CanarySkipped) {
		return false
	}
	var old, canaries bool
	for _, s := range slots {
		for _, i := range s.live() {
			switch {
			case model.IsCanary(i.Task):
				canaries = canaries || !w.dirty(i)
			case !w.dirty(i):
				return false
			default:
				old = true
			}
		}
	}
	return old || canaries
}

// runCanaries starts the canaries and judges them. It reports whether it promoted them or rolled the service back, in
// which case the caller must start over.
func (w *work) runCanaries(slots []*slot) (ended bool) {
	if len(w.begin(slots)) == 0 { // the old tasks have just been scaled away
		return w.update(slots)
	}
	errorRate, judged := w.compareTraffic(slots)
	if why := cmp.Or(w.failedCanary(slots), errorRate); why != "" {
		w.rollBack(RolledBackBecause + "the canary failed: " + why)
		return true
	}
	if w.paused() {
		w.note(w.ServiceID, "%s", w.service.GetUpdateStatus().GetMessage())
		return false
	}
	want := w.canary.Of(len(slots))
	obstacle := w.addCanaries(slots, want)
	ready, since, observed := 0, w.Began, true
	for _, s := range slots {
		switch {
		case s.canary == nil:
		case model.Ready(s.canary.Task):
			node := s.canary.GetNodeId()
			ready, since = ready+1, later(since, later(w.changed(s.canary), w.nodeSince(node)))
			observed = observed && w.Nodes[node].GetStatus().GetState() == api.NodeStatus_READY
		case obstacle == "" && s.canary.GetStatus().GetErr() != "":
			obstacle = "a canary is " + progress(s.canary)
		}
	}
	details := []string{fmt.Sprintf("%d of %d canaries ready", ready, want)}
	switch end := since.Add(w.canary.Promote); {
	case ready < want:
		details = append(details, obstacle)
	case w.canary.Promote == 0:
		details = append(details, model.AwaitingPromotion)
	case !observed: // the canary may have failed since its node last reported
		details = append(details, "waiting for a canary's node to report")
	case w.due(end):
		w.setMessage(model.CanaryPromoted)
		return true
	default:
		whole := (end.Sub(w.now) - 1).Truncate(time.Minute)
		w.due(end.Add(-whole))
		details = append(details, fmt.Sprintf("%s%d min or less", model.PromotionIn, whole/time.Minute+1))
	}
	if ready >= want && w.Traffic != nil && !w.canary.All && !judged {
		details = append(details, fmt.Sprintf("health alone decides until they have served %d requests", minRequests))
	}
	details = slices.DeleteFunc(details, func(d string) bool { return d == "" })
	w.setMessage(model.CanaryInProgress + reasonMark + strings.Join(details, ", "))
	return false
}

// addCanaries adds or removes canaries until there are as many as wanted. It returns why it cannot, or "".
func (w *work) addCanaries(slots []*slot, want int) (obstacle string) {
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
				obstacle = NoRoomForCanary
				continue
			}
			w.addCanary(s)
			want, room = want-1, room-1
		}
		if s.canary != nil && s.canary.heldBack() && w.hasTurn(s.canary) {
			w.desire(s.canary, api.TaskState_RUNNING)
		}
	}
	return obstacle
}

func (w *work) addCanary(s *slot) {
	s.canary = w.addOf(w.service, s)
	s.setAside(s.canary)
	model.SetTaskLabel(s.canary.Task, model.CanaryTaskLabel, "true")
	if old := s.serving(); old != nil {
		model.SetTaskLabel(s.canary.Task, model.StartsBesideLabel, old.GetId())
	}
	if w.canary.All {
		model.SetTaskLabel(s.canary.Task, model.StandbyLabel, "true")
	}
}

// failedCanary describes a canary that has ended, turned unready or not become ready in time; "" if there is none.
func (w *work) failedCanary(slots []*slot) string {
	for _, s := range slots {
		switch i := s.canary; {
		case i == nil:
		case i.stopped():
			return fmt.Sprintf("task %s ended (%s)", i.GetId(), progress(i))
		case i.GetStatus().GetState() == api.TaskState_RUNNING && !model.Ready(i.Task):
			return fmt.Sprintf("task %s is %s", i.GetId(), i.GetStatus().GetErr())
		case w.neverReady(i):
			return fmt.Sprintf("task %s did not become ready within %s", i.GetId(), startTimeout)
		}
	}
	return ""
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
