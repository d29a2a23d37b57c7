package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
)

// update is the evaluation of a service's update.
type update struct {
	// code is set if the update is a problem. A rolled back update is not: the service runs as before.
	code  string
	text  string
	since time.Time
	// failure is the error of the task that paused the update or rolled it back.
	failure string
}

// rolledBackText precedes the cause of a rollback.
const rolledBackText = "the update was rolled back: "

func (v *service) updating() bool {
	state := v.record.GetUpdateStatus().GetState()
	return state == api.UpdateStatus_UPDATING || state == api.UpdateStatus_ROLLBACK_STARTED
}

// judgeUpdate evaluates the update of a service.
func (e *evaluation) judgeUpdate(v *service) {
	status := v.record.GetUpdateStatus()
	if status == nil {
		return
	}
	v.UpdateState = strings.ToLower(status.GetState().String())
	u := &v.update
	if t := e.culprit(v); t != nil {
		u.failure, u.since = endOf(t), model.StatusTime(t)
	}
	switch status.GetState() {
	case api.UpdateStatus_PAUSED:
		u.code, u.text = "update-paused", "the update is paused: "+cmp.Or(u.failure, status.GetMessage())
	case api.UpdateStatus_ROLLBACK_PAUSED:
		u.code, u.text = "update-paused", "the rollback is paused: "+cmp.Or(u.failure, status.GetMessage())
	case api.UpdateStatus_ROLLBACK_COMPLETED:
		if u.failure != "" {
			u.text = rolledBackText + u.failure
		} else if _, cause, ok := strings.Cut(status.GetMessage(), ", because "); ok {
			u.text = rolledBackText + cause
		}
	case api.UpdateStatus_UPDATING, api.UpdateStatus_ROLLBACK_STARTED:
		// The orchestrator appends what the update is waiting for to the status message.
		_, u.text, _ = strings.Cut(status.GetMessage(), "; ")
		if why, since := e.blocked(v); why != "" {
			u.code, u.text, u.since = "update-blocked", "the update cannot proceed: "+why, since
		} else if strings.HasSuffix(u.text, orch.NoRoomForCanary) && e.lasted(timeOf(status.GetStartedAt()), Grace) {
			u.code, u.text, u.since = "update-blocked", "the update cannot proceed: "+u.text, timeOf(status.GetStartedAt())
		}
	case api.UpdateStatus_UNKNOWN, api.UpdateStatus_COMPLETED:
	}
}

// culprit returns the task whose failure paused an update or rolled it back; nil if there is none, or if the task
// history no longer has it.
func (e *evaluation) culprit(v *service) *api.Task {
	status := v.record.GetUpdateStatus()
	rolledBack := status.GetState() == api.UpdateStatus_ROLLBACK_STARTED || status.GetState() == api.UpdateStatus_ROLLBACK_COMPLETED
	if !rolledBack && status.GetState() != api.UpdateStatus_PAUSED && status.GetState() != api.UpdateStatus_ROLLBACK_PAUSED {
		return nil
	}
	var found *api.Task
	words := strings.Fields(status.GetMessage())
	for t := range e.State.TasksByService(v.GetId()) {
		if slices.Contains(words, t.GetId()) && (ended(t) || t.GetStatus().GetErr() != "") {
			return t
		}
		if (hasFailed(t) || crashed(t)) && !created(t).Before(timeOf(status.GetStartedAt())) && e.current(v.record, t) != rolledBack &&
			(found == nil || created(t).After(created(found))) {
			found = t
		}
	}
	return found
}

// blocked returns why a new task cannot replace one that still serves, and since when; "" if none is blocked.
func (e *evaluation) blocked(v *service) (why string, since time.Time) {
	for _, s := range v.slots {
		next := e.incoming(v.record, s)
		if s.state != serving || next == s.task || !wanted(next) || ended(next) || model.Moves(next) != "" || !e.current(v.record, next) {
			continue
		}
		if err := next.GetStatus().GetErr(); err != "" && e.lasted(model.StatusTime(next), Grace) {
			return err, model.StatusTime(next)
		}
		if stuck := e.stuck(next); stuck != "" {
			return stuck, model.StatusTime(next)
		}
	}
	return "", time.Time{}
}

// updateProblems reports the updates that are paused or blocked.
func updateProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, code := range []string{"update-paused", "update-blocked"} {
		var groups Groups
		for _, v := range e.services {
			if v.update.code != code {
				continue
			}
			text := v.update.text
			// the service's own problem already gives the cause
			if v.code != "" && v.update.failure != "" && strings.Contains(v.GetReason(), v.update.failure) {
				text = strings.TrimSuffix(text, ": "+v.update.failure)
			}
			advice := "deploy a fix, or run `skep rollback SERVICE`"
			if strings.HasSuffix(text, orch.NoRoomForCanary) {
				advice = "raise the limit, or run `skep rollback SERVICE`"
			}
			if secret := e.rotatedSecret(v); secret != "" {
				advice = "if the new value of secret " + secret + " is the cause, run `skep secret rollback " + secret + "`"
			}
			groups.Add(text+"; "+advice, v.GetName(), v.update.since)
		}
		list = append(list, groups.Problems(Type{code, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
			if len(names) == 1 {
				text = strings.Replace(text, "`skep rollback SERVICE`", "`skep rollback "+names[0]+"`", 1)
			}
			return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
		})...)
	}
	return list
}
