package ui

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// releaseNotices describes the unfinished rollouts of a stack's services.
func (v *view) releaseNotices(services stack) (list []notice) {
	for _, o := range services {
		for _, n := range v.updateNotice(v.s.Service(o.GetId())) {
			n.Title = o.GetName() + ": " + n.Title
			if v.main.Kind != "" {
				n.Toolbar = v.besideMain(n.Toolbar)
			}
			list = append(list, n)
		}
	}
	return list
}

// updateNotice describes an update, a rollback or a canary release that has not ended.
func (v *view) updateNotice(s *api.Service) []notice {
	name, p := model.NameOf(s), health.ProgressOf(v.s, s, v.now)
	r := p.GetRollout()
	n := notice{State: Changing, Done: int(min(p.GetRunning(), p.GetWanted())), All: int(p.GetWanted())}
	var actions []string
	switch rollout.State(r) {
	case api.UpdateStatus_UPDATING:
		n.Title, actions = "Update in progress", []string{"hold", "undo"}
	case api.UpdateStatus_PAUSED:
		if workload.RunsOnce(s.GetSpec()) && rollout.PausedByFailure(r) { // a rollback would run the previous migration again
			return nil
		}
		n.State, n.Title, actions = Warning, "Update paused", []string{"resume", "undo"}
	case api.UpdateStatus_ROLLBACK_STARTED:
		n.Title, actions = "Rollback in progress", []string{"hold"}
	case api.UpdateStatus_ROLLBACK_PAUSED:
		n.State, n.Title, actions = Warning, "Rollback paused", []string{"resume"}
	default:
		if r.GetPhase() != rollout.Monitoring || r.GetStarted() == nil {
			return nil
		}
		n.Title = capitalized(rollout.Noun(r)) + " is being monitored"
	}
	progress := fmt.Sprintf("%d of %d tasks are up to date. ", n.Done, n.All)
	message := rollout.Message(r)
	if r.GetPhase() == rollout.Monitoring {
		message = "no task is left to replace, but not all have shown that they keep running"
	}
	if rollout.HasCanaries(r) && !r.GetPaused() {
		n.Title, actions = "Canary release in progress", []string{"undo"}
		if rollout.Promotable(r) {
			n.Title, actions = "Canary release is ready for promotion", []string{"promotecanary", "undo"}
		}
		n.Done, n.All = v.canaries(s)
		progress, message = "", rollout.Details(r)
	}
	if !strings.EqualFold(message, n.Title) && !rollout.PausedByFailure(r) { // a problem describes that failure
		n.Lines = append(n.Lines, prose(capitalized(message)))
	}
	if waiting := p.GetWaiting(); waiting != "" && !r.GetPaused() {
		n.Lines = append(n.Lines, cell{text("Waiting for a new task in the state " + waiting)})
	}
	if failures := int(r.GetFailures()); failures > 0 {
		progress += phrase.Plural(failures, "new task") + " failed. "
	}
	n.Lines = append(n.Lines, cell{text(progress + "Started "), ago(r.GetStarted().AsTime()), text(".")})
	for _, a := range actions {
		b := v.button(a, "service", name)
		if a == "undo" {
			if advice := rollback.Advise(v.s, rollback.Request{Service: s}); advice.Revision != 0 {
				b = b.as(v.returnLabel("service", advice), "")
			}
		}
		n.Toolbar = append(n.Toolbar, b)
	}
	return []notice{n}
}

// canaries counts the canaries of a service.
func (v *view) canaries(s *api.Service) (running, all int) {
	for t := range v.s.TasksByService(s.GetId()) {
		if workload.IsCanary(t) && wanted(t) {
			all++
			if taskState(t, v.s.Node(t.GetNodeId())) == OK {
				running++
			}
		}
	}
	return running, all
}
