package gitsource

import (
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// RequestApply asks the job of a record to deploy the commit that runs with the current variables. It fails unless the
// swarm knows that the job has deployed that commit, because a server also serves the commits of forks.
func RequestApply(s *store.Snapshot, r *skepv1.GitRecord) error {
	stack := r.GetSource().GetStack()
	refuse := func(why, command string) error {
		return model.Errorf(model.Precondition, "stack %s %s: `%s %[1]s` deploys the newest commit with the variables", stack, why, command)
	}
	switch now := runningOf(s, r); {
	case Requested(r) && r.GetPaused():
		return refuse("is paused, and has not checked its branch yet", "skep git resume")
	case Requested(r), ApplyRequested(r), r.GetStatus().GetState() == skepv1.GitStatus_DEPLOYING:
		return model.Errorf(model.Precondition,
			"stack %s is being checked or deployed: try again once `skep git ls %[1]s` shows the result", stack)
	case now.text == "":
		return refuse("runs no commit", "skep git sync --force")
	case now.isMixed:
		return refuse("runs parts of several commits", "skep git sync --force")
	case now.commit == nil:
		return refuse("runs no recorded commit of its branch", "skep git sync --force")
	case len(keptByRollback(s, stack)) > 0:
		return model.Errorf(model.Precondition, "stack %s runs %s, but a rollback has kept %s, which that commit would remove: "+
			"push a commit that works, and it is deployed with the variables", stack, now.text, phrase.Few(keptByRollback(s, stack)))
	default:
		r.Sync++
		r.ApplySync, r.ApplyCommit = r.GetSync(), now.commit
		return nil
	}
}

// keptByRollback returns the guards and the services with data that the stack has only because a rollback has kept them.
func keptByRollback(s *store.Snapshot, stack string) (names []string) {
	for _, d := range deployments.Summaries(s, stack) {
		for _, kept := range d.GetKept() {
			if kept.GetNeedsConsent() && !d.GetAppliesVariables() && !slices.Contains(names, kept.GetName()) {
				names = append(names, kept.GetName())
			}
		}
		if isOfStack := d.GetRollback().GetService() == ""; d.GetState() == deployments.Deployed && isOfStack {
			break
		}
	}
	return names
}

// ApplyRequested reports whether a user waits for the variables to be applied.
func ApplyRequested(r *skepv1.GitRecord) bool {
	a := r.GetStatus().GetApply()
	return r.GetApplySync() > a.GetRequest() || a != nil && !a.GetEnded()
}

// AppliesVariables reports whether a user has asked to deploy a commit again, and only the variables are new.
func AppliesVariables(s *store.Snapshot, r *skepv1.GitRecord, c *skepv1.GitCommit) bool {
	status := r.GetStatus()
	hasNewVariables := variables.Version(s, r.GetSource().GetStack()) != status.GetVariables()
	return ApplyRequested(r) || Requested(r) && c.GetId() == status.GetDeployed().GetId() && hasNewVariables
}

// ExpireApply withdraws the commit of a request to apply the variables once another deployment has begun, which it
// would undo.
func ExpireApply(r *skepv1.GitRecord) {
	if r.GetStatus().GetState() == skepv1.GitStatus_DEPLOYING {
		r.ApplyCommit = nil
	}
}

// completeApply prepares an order for a request to apply the variables. It withdraws the commit if a user has replaced
// that before the job has begun.
func completeApply(s *store.Snapshot, order *skepv1.GitOrder) {
	r := order.GetRecord()
	if !ApplyRequested(r) {
		return
	}
	hasBegun := r.GetStatus().GetApply().GetRequest() == r.GetApplySync()
	if !hasBegun && runningOf(s, r).commit.GetId() != r.GetApplyCommit().GetId() {
		r.ApplyCommit = nil
	}
	// The migrations of the running commit may be older than the schema.
	for service := range s.ServicesOfStack(r.GetSource().GetStack()) {
		spec := service.GetSpec()
		isCommand := spec.GetAnnotations().GetLabels()[workload.RunLabel] != "" // of skep run
		if workload.RunsToCompletion(spec) && !workload.Scheduled(spec) && !isCommand {
			order.SkippedJobs = append(order.SkippedJobs, model.NameOf(service))
		}
	}
}

// FailedVariables are the stored variables of a stack that have not worked since a request to apply them has failed.
type FailedVariables struct {
	// Apply is the newest deployment that has failed for such a request.
	Apply *skepv1.DeploymentSummary
	// Names are sorted. Restorable are those of them that have a previous value.
	Names, Restorable []string
}

// FailedVariablesOf returns the variables that have changed since the last deployment that worked, if applying them has
// failed. A correction counts until it has worked, and a return to the previous value does not count.
func FailedVariablesOf(s *store.Snapshot, stack string) (failed FailedVariables) {
	stored := variables.Records().Get(s, stack)
	if len(stored.GetChanges()) == 0 {
		return failed
	}
	apply, worked := lastFailedApply(deployments.Summaries(s, stack))
	if apply == nil {
		return failed
	}
	isAfterApply := func(c *skepv1.VariableChange) bool { return c.GetAt().AsTime().After(apply.GetStarted().AsTime()) }
	hasReturned := slices.ContainsFunc(slices.Collect(maps.Values(stored.GetChanges())), func(c *skepv1.VariableChange) bool {
		return c.GetRollback() && isAfterApply(c)
	})
	failed.Apply = apply
	for _, name := range slices.Sorted(maps.Keys(stored.GetChanges())) {
		c := stored.GetChanges()[name]
		isUnrelated := hasReturned && isAfterApply(c) // the failed value has been taken back, so this is no correction of it
		if c.GetRollback() || isUnrelated || !c.GetAt().AsTime().After(worked) {
			continue
		}
		failed.Names = append(failed.Names, name)
		if stored.GetPrevious()[name] != nil {
			failed.Restorable = append(failed.Restorable, name)
		}
	}
	return failed
}

// lastFailedApply returns the newest deployment of new variables that has failed or was undone, and when the last one
// that worked began. It returns nil if that is the newer of the two.
func lastFailedApply(summaries []*skepv1.DeploymentSummary) (apply *skepv1.DeploymentSummary, worked time.Time) {
	for _, d := range summaries {
		isUndone := d.GetUndoneBy() != ""
		if d.GetState() == deployments.Deployed && !isUndone && d.GetRollback() == nil { // a rollback reads no variable
			return apply, d.GetStarted().AsTime()
		}
		hasFailed := deployments.IsFailure(d.GetState()) || d.GetState() == deployments.Held || isUndone
		if apply == nil && hasFailed && d.GetAppliesVariables() {
			apply = d
		}
	}
	return apply, time.Time{}
}
