package rollout

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

// This file reads the update status that Docker's managers and Skep before 0.17.0 wrote. No other code parses its message.

// adopt adds the rollout that the update status of a service describes to its record, which may be nil.
func adopt(record *Record, service *api.Service) *Record {
	if record == nil {
		record = new(Record)
	}
	version, previous := service.GetSpecVersion().GetIndex(), service.GetPreviousSpec()
	r, old := FromStatus(service.GetUpdateStatus()), Current(record)
	r.ServiceVersion, r.FirstSpecVersion, r.LastSpecVersion = version, version, version
	if r.GetStarted() == nil {
		r.TasksSince = service.GetMeta().GetUpdatedAt()
		// Earlier versions judged only a spec that differs from the previous one.
		r.Stable = previous == nil || proto.Equal(specdiff.NormalTask(previous.GetTask()), specdiff.NormalTask(service.GetSpec().GetTask()))
	}
	if r.GetPhase() == Succeeded && !IsRollback(r) && service.GetSpec().GetUpdate().GetFailureAction() == api.UpdateConfig_CONTINUE {
		r.Phase, r.Stable = Monitoring, false // it has completed whether or not its tasks run
	}
	if r.GetPaused() && canaryPaused(r, service) {
		r.Phase = Canary
	}
	if r.GetKind() == AutomaticRollback && old != nil {
		NoteFailure(old, r.GetTrigger())
	}
	r.Id, r.ServiceVersion = Supersede(record, Start{}).GetId(), max(version, old.GetServiceVersion()+1)
	record.Previous = VerdictStable // such leaders keep the last spec that ran
	if r.GetKind() == Rollback {
		record.Previous = VerdictUntried
	}
	record.Rollouts[len(record.GetRollouts())-1] = r
	return record
}

// canaryPaused reports whether a paused update may have been in its canary phase, which its status does not show. The
// orchestrator ends that phase if tasks have been replaced.
func canaryPaused(r *skepv1.Rollout, service *api.Service) bool {
	_, canaries := workload.CanaryOf(service.GetSpec().GetAnnotations())
	return canaries && !IsRollback(r) && !PausedByFailure(r)
}

// FromStatus returns the rollout that an update status, which may be nil, describes. It has no ID and no versions.
func FromStatus(u *api.UpdateStatus) *skepv1.Rollout {
	r := &skepv1.Rollout{Kind: Update, Phase: Rolling, Started: u.GetStartedAt(), TasksSince: u.GetStartedAt()}
	state := u.GetState()
	if state == api.UpdateStatus_UNKNOWN {
		return &skepv1.Rollout{Kind: Update, Phase: Pending}
	}
	r.Started = cmp.Or(r.GetStarted(), new(timestamppb.Timestamp))
	activity, details, _ := strings.Cut(u.GetMessage(), separator)
	if state >= api.UpdateStatus_ROLLBACK_STARTED {
		r.Kind, r.Stable = Rollback, true
	}
	switch state {
	case api.UpdateStatus_COMPLETED, api.UpdateStatus_ROLLBACK_COMPLETED:
		r.Phase, r.Stable, r.Replaced = Succeeded, true, cmp.Or(u.GetCompletedAt(), r.GetStarted())
		if _, reason, ok := strings.Cut(u.GetMessage(), "completed, "); ok {
			r.Kind, r.Trigger = AutomaticRollback, causeIn(reason)
		}
	case api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED:
		r.Paused = true
		if _, reason, _ := strings.Cut(u.GetMessage(), " paused"); reason == "" || strings.HasPrefix(reason, " by ") {
			r.PausedBy = cmp.Or(strings.TrimPrefix(reason, " by "), "a user")
		} else {
			r.Cause = causeIn(strings.TrimSpace(reason))
		}
	default:
		readActivity(r, activity, details)
	}
	return r
}

// readActivity reads the message of an update or rollback in progress.
func readActivity(r *skepv1.Rollout, activity, details string) {
	if reason, ok := strings.CutPrefix(activity, rolledBack); ok {
		r.Kind, r.Trigger = AutomaticRollback, causeIn(reason)
	}
	r.Promoted, r.SkipsCanary = activity == canaryPromoted, activity == canarySkipped
	for _, why := range []skepv1.Rollout_StopFirst{skepv1.Rollout_STOP_FIRST_NO_ROOM, skepv1.Rollout_STOP_FIRST_QUOTA} {
		if rest, ok := strings.CutPrefix(details, stopFirstText(why)); ok {
			r.StopFirst, details = why, strings.TrimPrefix(rest, separator)
		}
	}
	code := skepv1.RolloutWait_CODE_UNSCHEDULABLE
	switch {
	case activity != canaryInProgress:
	case strings.Contains(details, "waiting for promotion"):
		r.Phase, code = AwaitingPromotion, skepv1.RolloutWait_CODE_PROMOTION
	case strings.Contains(details, "promotion in "):
		r.Phase, code = AwaitingPromotion, skepv1.RolloutWait_CODE_PROMOTION_TIME
	case strings.Contains(details, "would exceed the stack's limit"):
		r.Phase, code = Canary, skepv1.RolloutWait_CODE_CANARY_QUOTA
	default:
		r.Phase, code = Canary, skepv1.RolloutWait_CODE_CANARIES
	}
	if details != "" {
		r.Waiting = &skepv1.RolloutWait{Code: code, Text: details, Since: r.GetStarted()}
	}
}

// causeIn reverses Reason.
func causeIn(reason string) *skepv1.RolloutCause {
	c := &skepv1.RolloutCause{Code: skepv1.RolloutCause_CODE_TASK_FAILED}
	if id, ok := strings.CutPrefix(reason, taskFailed); ok {
		c.TaskId = id
	} else if _, err, ok := strings.Cut(reason, "the new one cannot start: "); ok {
		c.Code, c.Error = skepv1.RolloutCause_CODE_CANNOT_START, err
	} else {
		c.Code, c.Detail = skepv1.RolloutCause_CODE_UNSPECIFIED, strings.TrimPrefix(reason, "because ")
	}
	return c
}
