package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// This file makes one problem of a failed deployment and of what it has broken.

// failureLag is how long after its verdict a deployment can still cause a problem.
const failureLag = time.Minute

// attachToDeployments attaches problems to the failed deployments that have caused them, and returns the others.
func (e *evaluation) attachToDeployments(problems []*skepv1.Problem) []*skepv1.Problem {
	for _, code := range []string{problemcode.GitCommitFailed, problemcode.DeploymentFailed} {
		for _, cause := range slices.Clone(problems) {
			if d := e.failedDeployment(cause); cause.GetCode() == code && d != nil && slices.Contains(problems, cause) {
				problems = e.attachToDeployment(problems, cause, d)
			}
		}
	}
	slices.SortStableFunc(problems, func(a, b *skepv1.Problem) int { return cmp.Compare(a.GetSeverity(), b.GetSeverity()) })
	return problems
}

// failedDeployment returns the record of the deployment whose failure a problem reports. It is nil if there is none, or
// if that deployment has not reached the leader or is not the last one that has.
func (e *evaluation) failedDeployment(p *skepv1.Problem) *skepv1.DeploymentSummary {
	if len(p.GetNames()) != 1 || p.GetCode() != problemcode.GitCommitFailed && p.GetCode() != problemcode.DeploymentFailed {
		return nil
	}
	stack := p.GetNames()[0]
	if p.GetCode() == problemcode.GitCommitFailed {
		stack = strings.TrimPrefix(stack, model.GitJobPrefix)
	}
	d := e.lastSubmitted(stack)
	if p.GetCode() == problemcode.GitCommitFailed && d.GetId() != gitsource.Records().Get(e.State, stack).GetStatus().GetSummaryId() {
		return nil
	}
	return d
}

// lastSubmitted returns the newest record of a stack's deployments that the leader has received, or nil.
func (e *evaluation) lastSubmitted(stack string) *skepv1.DeploymentSummary {
	for _, d := range deployments.Summaries(e.State, stack) {
		if d.GetDeploymentId() != "" {
			return d
		}
	}
	return nil
}

func (e *evaluation) attachToDeployment(problems []*skepv1.Problem, cause *skepv1.Problem, d *skepv1.DeploymentSummary) []*skepv1.Problem {
	return slices.DeleteFunc(problems, func(p *skepv1.Problem) bool {
		isOfStack := cause.GetCode() == problemcode.GitCommitFailed && slices.Equal(p.GetNames(), []string{d.GetStack()})
		switch {
		case isOfStack && p.GetCode() == problemcode.DeploymentFailed: // it repeats the commit's error
			cause.Severity = min(cause.GetSeverity(), p.GetSeverity())
		case isOfStack && p.GetCode() == problemcode.StackMixedVersions:
			attach(cause, []*skepv1.Problem{p})
		case !e.isCausedBy(p, d):
			return false
		case !slices.ContainsFunc(p.GetNames(), e.runsOnce):
			cause.Change = cmp.Or(cause.GetChange(), p.GetChange())
			attach(cause, []*skepv1.Problem{p})
		case p.GetCode() != problemcode.UpdatePaused: // which advises a rollback, and that would run the previous migration again
			p.Change, p.Severity = nil, max(p.GetSeverity(), Impaired) // nothing that serves is down
			attach(cause, []*skepv1.Problem{p})
		}
		return true
	})
}

// isCausedBy reports whether a problem is about the tasks or rollouts of services that a deployment was the last to
// change.
func (e *evaluation) isCausedBy(p *skepv1.Problem, d *skepv1.DeploymentSummary) bool {
	began, ended := timeOf(d.GetStarted()), e.now
	if d.GetEnded() != nil {
		ended = timeOf(d.GetEnded())
	}
	since := timeOf(p.GetSince())
	isOfOtherTime := !since.IsZero() && (since.Before(began) || since.After(ended.Add(failureLag)))
	if p.GetKind() != OfServices || len(p.GetNames()) == 0 || len(p.GetRemedies()) > 0 || isOfOtherTime {
		return false
	}
	for _, name := range p.GetNames() {
		v := e.serviceNamed(name)
		if v == nil || !strings.EqualFold(stackname.FromLabel(v.record.GetSpec().GetAnnotations()), d.GetStack()) {
			return false
		}
		revisions := history.Of(e.State, v.GetId())
		wasChanged := len(revisions) > 0 && !timeOf(revisions[0].At).Before(began) && !timeOf(revisions[0].At).After(ended)
		isOfRelease := p.GetCode() == v.code || p.GetCode() == v.update.code || p.GetChange() != nil
		if !wasChanged || !isOfRelease {
			return false
		}
	}
	return true
}

// runsOnce reports whether a service is a job or a migration.
func (e *evaluation) runsOnce(name string) bool {
	return workload.RunsToCompletion(e.serviceNamed(name).record.GetSpec())
}
