package rollout

import "github.com/skep-dev/skep/api/skepv1"

// The phases of a rollout.
const (
	Pending           = skepv1.Rollout_PHASE_PENDING
	Canary            = skepv1.Rollout_PHASE_CANARY
	AwaitingPromotion = skepv1.Rollout_PHASE_AWAITING_PROMOTION
	Rolling           = skepv1.Rollout_PHASE_ROLLING
	Monitoring        = skepv1.Rollout_PHASE_MONITORING
	Succeeded         = skepv1.Rollout_PHASE_SUCCEEDED
	Failed            = skepv1.Rollout_PHASE_FAILED
	Superseded        = skepv1.Rollout_PHASE_SUPERSEDED
)

// The kinds of rollouts.
const (
	Create            = skepv1.Rollout_KIND_CREATE
	Update            = skepv1.Rollout_KIND_UPDATE
	Restore           = skepv1.Rollout_KIND_RESTORE
	Rollback          = skepv1.Rollout_KIND_ROLLBACK
	AutomaticRollback = skepv1.Rollout_KIND_AUTOMATIC_ROLLBACK
)

// The verdicts on a template.
const (
	VerdictFailed  = skepv1.ServiceRollouts_VERDICT_FAILED
	VerdictUntried = skepv1.ServiceRollouts_VERDICT_UNTRIED
	VerdictStable  = skepv1.ServiceRollouts_VERDICT_STABLE
)

// Finished reports whether a rollout has its verdict.
func Finished(r *skepv1.Rollout) bool { return r.GetPhase() >= Succeeded }

// Replacing reports whether a rollout has begun to replace tasks and is not done with that. It may be paused.
func Replacing(r *skepv1.Rollout) bool { return HasCanaries(r) || r.GetPhase() == Rolling }

// Active reports whether a rollout is Replacing and not paused.
func Active(r *skepv1.Rollout) bool { return Replacing(r) && !r.GetPaused() }

// HasCanaries reports whether a rollout keeps the old tasks until its canaries are promoted. It may be paused.
func HasCanaries(r *skepv1.Rollout) bool {
	return r.GetPhase() == Canary || r.GetPhase() == AwaitingPromotion
}

// Promotable reports whether a rollout is not paused, and all its canaries are ready.
func Promotable(r *skepv1.Rollout) bool { return r.GetPhase() == AwaitingPromotion && !r.GetPaused() }

// PausedByFailure reports whether a rollout was paused by its failure action, as opposed to by a user.
func PausedByFailure(r *skepv1.Rollout) bool { return r.GetPaused() && r.GetPausedBy() == "" }

// IsRollback reports whether a rollout returns to the previous spec, with the rollback settings.
func IsRollback(r *skepv1.Rollout) bool {
	return r.GetKind() == Rollback || r.GetKind() == AutomaticRollback
}

// Returns reports whether a rollout is a rollback of any kind.
func Returns(r *skepv1.Rollout) bool { return IsRollback(r) || r.GetKind() == Restore }

// Reverts reports whether a rollout leaves a revision for one that came before it and has not failed.
func Reverts(r *skepv1.Rollout) bool { return IsRollback(r) || r.GetKind() == Restore && r.GetStable() }

// RolledBack reports whether the current rollout of a service is a rollback that Docker's clients still see.
func RolledBack(r *skepv1.Rollout) bool { return IsRollback(r) && !r.GetDismissed() }

// Verdict returns what a rollout has shown about its template.
func Verdict(r *skepv1.Rollout) skepv1.ServiceRollouts_Verdict {
	switch {
	case r.GetStable():
		return VerdictStable
	case r.GetCause() != nil:
		return VerdictFailed
	default:
		return VerdictUntried
	}
}
