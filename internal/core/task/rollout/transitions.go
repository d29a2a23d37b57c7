package rollout

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// kept is the number of rollouts in a record. Earlier ones matter only to clients that still wait for them.
	kept = 8
	// maxFailedSlots bounds the failed slots that a rollout retries first.
	maxFailedSlots = 64
)

// Successors returns the phases that may follow one.
func Successors(from skepv1.Rollout_Phase) []skepv1.Rollout_Phase {
	switch from {
	case Pending:
		return []skepv1.Rollout_Phase{Canary, Rolling, Succeeded, Failed, Superseded}
	case Canary:
		return []skepv1.Rollout_Phase{AwaitingPromotion, Rolling, Failed, Superseded}
	case AwaitingPromotion:
		return []skepv1.Rollout_Phase{Canary, Rolling, Failed, Superseded}
	case Rolling:
		return []skepv1.Rollout_Phase{Monitoring, Failed, Superseded}
	case Monitoring:
		return []skepv1.Rollout_Phase{Succeeded, Failed, Superseded}
	default:
		return nil
	}
}

// enter moves a rollout to a phase, and reports whether Successors allows that.
func enter(r *skepv1.Rollout, to skepv1.Rollout_Phase) bool {
	if !slices.Contains(Successors(r.GetPhase()), to) {
		return false
	}
	r.Phase = to
	return true
}

// New returns the record of a new service.
func New() *Record {
	return &Record{Rollouts: []*skepv1.Rollout{{Id: 1, Kind: Create, Phase: Monitoring}}}
}

// Start describes a write that begins a rollout.
type Start struct {
	Kind skepv1.Rollout_Kind
	// ServiceVersion is the version of the service that the write is based on, and SpecVersion that of the new spec. It
	// must be higher than that of any task.
	ServiceVersion, SpecVersion uint64
	// Stable is set if the template is known to run.
	Stable bool
	// SkipCanary is set if the service has canaries, and this rollout needs none.
	SkipCanary bool
	// Trigger is the failure that causes an automatic rollback.
	Trigger *skepv1.RolloutCause
	// Kept are the settings that a return to the previous spec leaves as they are.
	Kept []*skepv1.KeptService
	Now  time.Time
}

// Supersede ends the current rollout, unless it has its verdict, and adds another one, which it returns.
func Supersede(record *Record, s Start) *skepv1.Rollout {
	old := Current(record)
	if old.GetCause() != nil {
		enter(old, Failed)
	} else {
		enter(old, Superseded)
	}
	r := &skepv1.Rollout{
		Id: old.GetId() + 1, Kind: s.Kind, Phase: Pending, Stable: s.Stable, SkipsCanary: s.SkipCanary, Trigger: s.Trigger, Kept: s.Kept,
		ServiceVersion: s.ServiceVersion, FirstSpecVersion: s.SpecVersion, LastSpecVersion: s.SpecVersion,
	}
	if old != nil {
		old.Waiting, old.FailedSlots = nil, nil
	}
	if IsRollback(r) || s.SkipCanary {
		Begin(r, false, s.Now)
	}
	record.Rollouts = append(record.GetRollouts()[max(0, len(record.GetRollouts())+1-kept):], r)
	return r
}

// Amend notes a write that keeps the template, such as scaling. specVersion is that of the spec after it. It
// runs an abandoned job again.
func Amend(r *skepv1.Rollout, specVersion uint64) {
	r.LastSpecVersion, r.Abandoned = specVersion, false
	r.Dismissed = r.GetReplaced() != nil
}

// Begin notes that a pending rollout has tasks to replace, with or without canaries.
func Begin(r *skepv1.Rollout, canaries bool, now time.Time) {
	to := Rolling
	if canaries {
		to = Canary
	}
	if r.GetPhase() == Pending && enter(r, to) {
		r.Started, r.Waiting = timestamppb.New(now), nil
	}
}

// ObserveSlots notes that a rollout has slots in which its template must run.
func ObserveSlots(r *skepv1.Rollout) {
	r.HadSlots = r.GetHadSlots() || r.GetKind() != Create && !Finished(r)
}

// NeedsSlots reports whether a rollout has begun to replace tasks, and so cannot succeed without one. A rollback begins at
// once, even if no task is wanted.
func NeedsSlots(r *skepv1.Rollout) bool { return Replacing(r) && !IsRollback(r) || r.GetHadSlots() }

// ObserveCanaries notes whether the canaries of a rollout can be promoted.
func ObserveCanaries(r *skepv1.Rollout, ready bool) {
	switch {
	case !HasCanaries(r):
	case ready:
		enter(r, AwaitingPromotion)
	default:
		enter(r, Canary)
	}
}

// Promote ends the canary phase, and reports whether the rollout was Promotable.
func Promote(r *skepv1.Rollout) bool {
	if !Promotable(r) {
		return false
	}
	r.Promoted = true
	EndCanaries(r)
	return true
}

// EndCanaries ends the canary phase of a rollout whose service no longer asks for canaries, or has no old task left.
func EndCanaries(r *skepv1.Rollout) {
	if HasCanaries(r) && enter(r, Rolling) {
		r.Waiting = nil
	}
}

// Pause pauses a rollout for a user, and reports whether it was Active.
func Pause(r *skepv1.Rollout, who string) bool {
	if !Active(r) {
		return false
	}
	r.Paused, r.PausedBy, r.Waiting = true, who, nil
	return true
}

// Resume lets a rollout continue, and reports whether it was paused. Its failures so far no longer count, but its failed
// slots must run before another task stops.
func Resume(r *skepv1.Rollout) bool {
	if !Replacing(r) || !r.GetPaused() {
		return false
	}
	r.Paused, r.PausedBy, r.Failures = false, "", 0
	return true
}

// Force resumes a rollout if it is paused, and exempts it from the availability check. It reports whether the rollout was
// Replacing.
func Force(r *skepv1.Rollout) bool {
	if !Replacing(r) {
		return false
	}
	Resume(r)
	r.Forced, r.FailedSlots = true, nil
	return true
}

// NoteFailure records the failure of a rollout's task. It keeps the cause for which the rollout is paused.
func NoteFailure(r *skepv1.Rollout, cause *skepv1.RolloutCause) {
	if !Finished(r) && !PausedByFailure(r) {
		r.Cause = cause
	}
}

// CountFailure counts a failed task against the failure ratio of a rollout.
func CountFailure(r *skepv1.Rollout) { r.Failures++ }

// PauseForFailure pauses a rollout because of its last failure.
func PauseForFailure(r *skepv1.Rollout) { Pause(r, "") }

// Abandon ends the attempts of a job or a migration. A task that runs may still succeed.
func Abandon(r *skepv1.Rollout) { r.Abandoned = true }

// SetSlotFailed adds a slot to the failed slots of a rollout, or removes it.
func SetSlotFailed(r *skepv1.Rollout, slot *skepv1.RolloutSlot, failed bool) {
	at := slices.IndexFunc(r.GetFailedSlots(), func(o *skepv1.RolloutSlot) bool { return proto.Equal(o, slot) })
	switch {
	case failed && at < 0 && len(r.GetFailedSlots()) < maxFailedSlots:
		r.FailedSlots = append(r.FailedSlots, slot)
	case !failed && at >= 0:
		r.FailedSlots = slices.Delete(r.GetFailedSlots(), at, at+1)
	}
}

// SetSwitching records the slots that the swarm itself has taken out of service, whichever rollout or move did that.
func SetSwitching(record *Record, slots []*skepv1.RolloutSlot) { record.Switching = slots }

// FallBackToStopFirst records why a start-first rollout stops old tasks first.
func FallBackToStopFirst(r *skepv1.Rollout, why skepv1.Rollout_StopFirst) { r.StopFirst = why }

// Wait records what a rollout waits for. The zero code means nothing.
func Wait(r *skepv1.Rollout, code skepv1.RolloutWait_Code, text string, now time.Time) {
	switch {
	case code == skepv1.RolloutWait_CODE_UNSPECIFIED:
		r.Waiting = nil
	case code == r.GetWaiting().GetCode():
		r.Waiting.Text = text
	default:
		r.Waiting = &skepv1.RolloutWait{Code: code, Text: text, Since: timestamppb.New(now)}
	}
}

// Complete notes that a rollout has replaced and monitored all tasks. Docker's clients then see it as completed.
func Complete(r *skepv1.Rollout, now time.Time) {
	if enter(r, Monitoring) {
		r.Replaced, r.Waiting, r.FailedSlots = timestamppb.New(now), nil, nil
	}
}

// MarkStable notes that a task of an unfinished rollout has shown that its template runs, although others do not.
func MarkStable(r *skepv1.Rollout) { r.Stable = true }

// Succeed gives a rollout that has no task left to replace its verdict.
func Succeed(r *skepv1.Rollout) {
	if enter(r, Succeeded) {
		r.Stable, r.Cause, r.Waiting, r.Abandoned = true, nil, nil, false
	}
}
