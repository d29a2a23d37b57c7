package rollout

import (
	"cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Parts of the messages in Docker's update status. Scripts match them.
const (
	inProgress       = "update in progress"
	canaryInProgress = "canary in progress"
	canaryPromoted   = "canary promoted"
	canarySkipped    = "update to an earlier revision in progress"
	manualRollback   = "manually requested rollback"
	rolledBack       = "update rolled back "
	pausedBy         = " paused by "
	taskFailed       = "due to failure or early termination of task "
	separator        = "; "
)

// Status returns the update status that Docker's clients see for the current rollout of a service. It is nil until the
// rollout has a task to replace.
func Status(r *skepv1.Rollout) *api.UpdateStatus {
	if r.GetStarted() == nil || r.GetDismissed() {
		return nil
	}
	return &api.UpdateStatus{State: State(r), StartedAt: r.GetStarted(), CompletedAt: r.GetReplaced(), Message: Message(r)}
}

// State returns the state in the Status of a rollout.
func State(r *skepv1.Rollout) api.UpdateStatus_UpdateState {
	update, rollback := api.UpdateStatus_UPDATING, api.UpdateStatus_ROLLBACK_STARTED
	switch {
	case r.GetStarted() == nil || r.GetDismissed():
		return api.UpdateStatus_UNKNOWN
	case r.GetReplaced() != nil:
		update, rollback = api.UpdateStatus_COMPLETED, api.UpdateStatus_ROLLBACK_COMPLETED
	case r.GetPaused():
		update, rollback = api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED
	}
	if IsRollback(r) {
		return rollback
	}
	return update
}

// InProgress reports whether the current rollout of a service is Replacing. It reads the result of State, so that loops
// over all services need not decode their records.
func InProgress(service *api.Service) bool {
	state := service.GetUpdateStatus().GetState()
	return state != api.UpdateStatus_UNKNOWN && state != api.UpdateStatus_COMPLETED && state != api.UpdateStatus_ROLLBACK_COMPLETED
}

// ShowsUpdate reports whether the current rollout of a service is Active and no rollback. It reads it as InProgress does.
func ShowsUpdate(service *api.Service) bool {
	return service.GetUpdateStatus().GetState() == api.UpdateStatus_UPDATING
}

// ShowsPause reports whether the update of a service is paused, and reads it as InProgress does.
func ShowsPause(service *api.Service) bool {
	return service.GetUpdateStatus().GetState() == api.UpdateStatus_PAUSED
}

// ShowsRollback is RolledBack for the current rollout of a service, and reads it as InProgress does.
func ShowsRollback(service *api.Service) bool {
	return service.GetUpdateStatus().GetState() >= api.UpdateStatus_ROLLBACK_STARTED
}

// Noun returns "update" or "rollback".
func Noun(r *skepv1.Rollout) string {
	if IsRollback(r) {
		return "rollback"
	}
	return "update"
}

// Message returns the message in the Status of a rollout.
func Message(r *skepv1.Rollout) string {
	switch {
	case r.GetReplaced() != nil && r.GetTrigger().GetDetail() != "":
		return "rollback completed, " + Reason(r.GetTrigger())
	case r.GetReplaced() != nil:
		return Noun(r) + " completed"
	case PausedByFailure(r):
		return Noun(r) + " paused " + Reason(r.GetCause())
	case r.GetPaused():
		return Noun(r) + pausedBy + model.CallerName(r.GetPausedBy())
	case Details(r) == "":
		return Activity(r)
	default:
		return Activity(r) + separator + Details(r)
	}
}

// Activity returns the first part of the Message of an Active rollout.
func Activity(r *skepv1.Rollout) string {
	switch {
	case r.GetKind() == Rollback:
		return manualRollback
	case r.GetKind() == AutomaticRollback:
		return rolledBack + Reason(r.GetTrigger())
	case HasCanaries(r):
		return canaryInProgress
	case r.GetPromoted():
		return canaryPromoted
	case r.GetSkipsCanary():
		return canarySkipped
	default:
		return inProgress
	}
}

// Details says what an Active rollout waits for, and why it departs from its settings.
func Details(r *skepv1.Rollout) string {
	order, waiting := stopFirstText(r.GetStopFirst()), r.GetWaiting().GetText()
	if order != "" && waiting != "" {
		return order + separator + waiting
	}
	return cmp.Or(order, waiting)
}

func stopFirstText(why skepv1.Rollout_StopFirst) string {
	switch why {
	case skepv1.Rollout_STOP_FIRST_NO_ROOM:
		return "old tasks stop first where no node has room for both"
	case skepv1.Rollout_STOP_FIRST_QUOTA:
		return "old tasks stop first, because running both would exceed the stack's limit"
	case skepv1.Rollout_STOP_FIRST_MEMORY:
		return "old tasks stop first, because a node lacks the free memory for both"
	case skepv1.Rollout_STOP_FIRST_IMAGE_VOLUME:
		return "old tasks stop first, because the image has a VOLUME"
	case skepv1.Rollout_STOP_FIRST_OLD_NODE:
		return "old tasks stop first, because a node runs Docker Engine or an outdated Skep"
	default:
		return ""
	}
}

// Reason returns a cause as a clause that follows "paused" or "rolled back".
func Reason(c *skepv1.RolloutCause) string {
	switch {
	case c.GetCode() == skepv1.RolloutCause_CODE_CANNOT_START:
		return "as the old task has ended, and the new one cannot start: " + c.GetError()
	case c.GetDetail() != "":
		return "because " + c.GetDetail()
	case c.GetTaskId() != "":
		return taskFailed + c.GetTaskId()
	default:
		return "due to a failure"
	}
}

// AbandonedText says why a service whose rollout is abandoned does not run, and how to change that.
func AbandonedText(service string) string {
	return "it has stopped, because its deployment has failed: deploy again, or run `skep restart " + service + "`"
}
