package versions

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/controlled"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file applies users' writes to a service's spec, its previous spec and its rollouts. Each function edits a copy of
// the service, which the caller then stores.

// Write describes the update of a service.
type Write struct {
	Spec *api.ServiceSpec
	// Read is the version of the service that the author had read; nil for the current one.
	Read *api.Version
	// Restores is set if Spec is that of an earlier revision.
	Restores bool
}

// ReplaceSpec gives a service a new spec. A new template begins a rollout. Any other change leaves the current rollout as
// it is, except that an identical spec resumes it, as in Docker, and so does another reaction to its failures.
func ReplaceSpec(tx *store.Tx, s *api.Service, w Write) error {
	record, old := rollout.Of(tx.Snapshot(), s), s.GetSpec()
	if importpin.Lost(tx.Snapshot(), w.Spec) { // a restore may have replaced the node since the author read the service
		w.Spec = adoptedspec.Keep(old, w.Spec)
	}
	failedValues := valuesOfFailedRotation(tx.Snapshot(), s, w.Spec)
	current, same, sameTemplate := rollout.Current(record), history.Same(old, w.Spec), orch.SameTemplate(old, w.Spec)
	if !sameTemplate {
		succeedIfUnused(tx.Snapshot(), s, current)
	}
	keepsPrevious := s.GetPreviousSpec() != nil && (same || !displacesPrevious(record, s, sameTemplate))
	if !keepsPrevious {
		s.PreviousSpec, s.PreviousSpecVersion, record.Previous = old, s.GetSpecVersion(), verdictOf(record, s)
	}
	// A rollout recognizes its tasks by their version.
	if !sameTemplate || !rollout.Replacing(current) || orch.Outdates(old, w.Spec) {
		s.SpecVersion = orch.NextSpecVersion(s)
	}
	s.Spec = w.Spec
	if sameTemplate {
		if rollout.Amend(current, s.GetSpecVersion().GetIndex()); same || rollout.PausedByFailure(current) && !sameReaction(old, w.Spec) {
			rollout.Resume(current)
		}
		return rollout.Save(tx, s, record)
	}
	start := startOf(tx, s, rollout.Update, w.Read)
	if w.Restores {
		_, canaries := workload.CanaryOf(w.Spec.GetAnnotations())
		start.Kind, start.SkipCanary, start.Stable = rollout.Restore, canaries, hasRun(tx.Snapshot(), s)
	}
	rollout.Supersede(record, start)
	if keepsPrevious && !rollback.OnlyRotated(tx.Snapshot(), s.GetPreviousSpec(), w.Spec) {
		untried := failedValues
		if rollout.Verdict(current) != rollout.VerdictFailed { // otherwise another failure says nothing about a new value
			untried = append(untried, history.NewValues(old, w.Spec)...)
		}
		RefreshPrevious(tx.Snapshot(), s, untried...)
	}
	return rollout.Save(tx, s, record)
}

// sameReaction reports whether two specs react to failed tasks in the same way.
func sameReaction(a, b *api.ServiceSpec) bool {
	same := func(a, b *api.UpdateConfig) bool {
		return a.GetFailureAction() == b.GetFailureAction() && a.GetMaxFailureRatio() == b.GetMaxFailureRatio()
	}
	return same(a.GetUpdate(), b.GetUpdate()) && same(a.GetRollback(), b.GetRollback())
}

// verdictOf returns the verdict on a service's template as a target of automatic rollbacks. Only the first template is
// given the benefit of the doubt, because a new service is often updated within its monitor period.
func verdictOf(record *rollout.Record, s *api.Service) skepv1.ServiceRollouts_Verdict {
	verdict, known := rollout.Verdict(rollout.Current(record)), rollout.VerdictFailed
	if s.GetPreviousSpec() == nil {
		return verdict
	}
	if orch.SameTemplate(s.GetPreviousSpec(), s.GetSpec()) {
		known = record.GetPrevious()
	}
	if verdict == rollout.VerdictStable || known == rollout.VerdictStable {
		return rollout.VerdictStable
	}
	return min(verdict, known)
}

// succeedIfUnused ends the rollout of a service that has never had a task for it to replace or to judge.
func succeedIfUnused(s *store.Snapshot, service *api.Service, r *skepv1.Rollout) {
	for range s.TasksByService(service.GetId()) {
		return
	}
	if r.GetCause() == nil && r.GetWaiting() == nil {
		rollout.Succeed(r)
	}
}

// displacesPrevious reports whether a service's spec is a better target for rollbacks than its previous one. With
// keepsTemplate, it must have run: a rollout cannot be rolled back to its own template.
func displacesPrevious(record *rollout.Record, s *api.Service, keepsTemplate bool) bool {
	current := rollout.Current(record)
	return current.GetStable() || rollout.Reverts(current) || !keepsTemplate && rollout.Verdict(current) > record.GetPrevious() ||
		orch.SameTemplate(s.GetPreviousSpec(), s.GetSpec())
}

// hasRun reports whether the history has a revision that ran with a service's template, whatever the values of its
// secrets were.
func hasRun(s *store.Snapshot, service *api.Service) bool {
	for _, r := range history.WithVerdicts(s, s.Service(service.GetId())) {
		if !r.Incomplete && rollback.OnlyRotated(s, r.Spec, service.GetSpec()) {
			return true
		}
	}
	return false
}

// startOf describes the beginning of a rollout to the spec that a service has been given.
func startOf(tx *store.Tx, s *api.Service, kind skepv1.Rollout_Kind, read *api.Version) rollout.Start {
	start := rollout.Start{
		Kind: kind, SpecVersion: s.GetSpecVersion().GetIndex(), ServiceVersion: s.GetSpecVersion().GetIndex(),
		Now: orch.UpdateStart(tx.Snapshot().TasksByService(s.GetId()), tx.Now()),
	}
	if read != nil {
		start.ServiceVersion = read.GetIndex()
	}
	return start
}

// Redundant reports whether an update to spec must leave a service's version and update status alone. Both deploy
// commands send unchanged services, which must not disturb a move or a scheduled run. Other services behave as in Docker,
// and so do those whose update is paused or was rolled back.
func Redundant(state *store.Snapshot, s *api.Service, spec *api.ServiceSpec) bool {
	isControlled := slices.ContainsFunc(slices.Collect(maps.Keys(spec.GetAnnotations().GetLabels())), controlled.Label)
	isUnscheduledJob := model.IsJob(spec) && spec.GetAnnotations().GetLabels()[workload.ScheduleLabel] == ""
	if !isControlled || isUnscheduledJob || !history.Same(s.GetSpec(), spec) {
		return false
	}
	r := rollout.CurrentOf(state, s)
	return !r.GetPaused() && rollout.State(r) != api.UpdateStatus_ROLLBACK_COMPLETED
}

// RollBack is `docker service rollback`. The caller stores the service.
func RollBack(tx *store.Tx, s *api.Service) error {
	plan, err := rollback.For(tx.Snapshot(), rollback.Request{Trigger: rollback.ByDocker, Service: tx.Snapshot().Service(s.GetId())})
	if err != nil {
		return err
	}
	// A second rollback would otherwise bring back the release that the first one removed.
	current := rollout.CurrentOf(tx.Snapshot(), s)
	if failed := history.IncompletePrevious(tx.Snapshot(), s); failed != 0 && rollout.IsRollback(current) && !current.GetPaused() {
		return model.Errorf(model.Precondition, "service %s has already been rolled back from revision %d, whose update did not complete: "+
			"`skep rollback %[1]s %[2]d` tries that revision again, and `skep history %[1]s` lists the others", model.NameOf(s), failed)
	}
	step := plan.Steps[0]
	if step.Stays {
		return model.Errorf(model.Precondition, "service %s is %s", step.Name, strings.Join(step.Notes, "; "))
	}
	return ReturnToPrevious(tx, s, step, nil)
}

// ReturnToPrevious gives a service the spec of a step, which is made from its previous one. The current spec becomes the
// previous. trigger is nil if a user asks for that. The caller stores the service.
func ReturnToPrevious(tx *store.Tx, s *api.Service, step *rollback.Step, trigger *skepv1.RolloutCause) error {
	record := rollout.Of(tx.Snapshot(), s)
	current := rollout.Current(record)
	succeedIfUnused(tx.Snapshot(), s, current)
	if err := admission.CheckService(tx.Snapshot(), step.Spec, s.GetId()); err != nil {
		return err
	}
	verdict := verdictOf(record, s)
	stable := record.GetPrevious() == rollout.VerdictStable || current.GetStable() && orch.SameTemplate(s.GetSpec(), step.Spec)
	s.Spec, s.PreviousSpec = step.Spec, s.GetSpec()
	s.SpecVersion, s.PreviousSpecVersion = orch.NextSpecVersion(s), s.GetSpecVersion()
	start := startOf(tx, s, rollout.Rollback, nil)
	start.Stable, start.Trigger, start.Kept = stable || hasRun(tx.Snapshot(), s), trigger, step.Kept
	if trigger != nil {
		start.Kind = rollout.AutomaticRollback
	}
	record.Previous = verdict
	rollout.Supersede(record, start)
	return rollout.Save(tx, s, record)
}

// RunAgain begins another iteration of a service that is a job without a schedule.
func RunAgain(tx *store.Tx, s *api.Service) {
	if status := s.GetJobStatus(); model.IsJob(s.GetSpec()) && !workload.HasRuns(s.GetSpec()) && status != nil {
		status.JobIteration = &api.Version{Index: status.GetJobIteration().GetIndex() + 1}
		status.LastExecution = timestamppb.New(tx.Now())
	}
}
