package gitsource

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the commit that a stack runs. It uses the summaries of deployments, and the messages in the history
// for revisions that have none.

// earlier stands for a revision that a rollback has restored, if that cannot be identified.
const earlier = "an earlier revision"

// running is what the services of a stack run, apart from its jobs and migrations.
type running struct {
	// text is "" if nothing runs. commit is nil unless the job is known to have deployed it.
	text   string
	commit *skepv1.GitCommit
	// isMixed is set if the services have the specs of several deployments.
	isMixed bool
}

func runningCommit(c *skepv1.GitCommit) running { return running{text: Message(c), commit: c} }

func runningOf(s *store.Snapshot, r *skepv1.GitRecord) running {
	stack, status := r.GetSource().GetStack(), r.GetStatus()
	if !hasServices(s, stack) {
		return running{}
	}
	summaries, last := deployments.Summaries(s, stack), status.GetDeployed()
	unfinished := []*skepv1.GitCommit{status.GetAttempted(), status.GetReplaced()}
	for _, d := range summaries {
		if d.GetState() == deployments.Deployed && IsOfJob(d.GetWho(), stack) {
			last = cmp.Or(d.GetCommit(), last) // a job on an old node names none
			break
		}
		unfinished = append(unfinished, d.GetCommit())
	}
	now := runningCommit(last)
	if isChangedByHand(s, stack) {
		now = runningAfterChanges(s, r, summaries, last)
	}
	for _, c := range unfinished {
		if c == nil || c.GetId() == last.GetId() || status.GetState() == skepv1.GitStatus_DEPLOYED {
			continue
		}
		switch with, without := countServices(s, stack, summaries, c); {
		case with > 0 && c == status.GetReplaced() && CurrentMessage(s, stack) == Message(c): // the leader has finished it
			return running{text: Message(c)}
		case with > 0 && without > 0 && now.commit != nil:
			return running{text: "an incomplete rollout of " + ShortID(c) + ", and otherwise " + now.text, isMixed: true}
		case with > 0:
			return running{text: "an incomplete rollout of " + ShortID(c), isMixed: true}
		}
	}
	return now
}

func isDeployedCommit(d *skepv1.DeploymentSummary) bool {
	return d.GetState() == deployments.Deployed && d.GetCommit() != nil
}

// countServices counts the serving services that have their spec from a commit, and the others.
func countServices(s *store.Snapshot, stack string, summaries []*skepv1.DeploymentSummary, c *skepv1.GitCommit) (with, without int) {
	hasSummary, changed := false, map[string]bool{}
	for _, d := range summaries {
		if d.GetCommit().GetId() == c.GetId() {
			hasSummary = true
			for _, change := range history.ChangesOf(s, stack, deployments.Revisions(d)) {
				changed[change.Service.GetId()] = true
			}
		}
	}
	for service := range s.ServicesOfStack(stack) {
		switch revisions := history.Of(s, service.GetId()); {
		case workload.RunsToCompletion(service.GetSpec()):
		case changed[service.GetId()], !hasSummary && len(revisions) > 0 && revisions[0].Message == Message(c):
			with++
		default:
			without++
		}
	}
	return with, without
}

// runningAfterChanges returns the deployment that a user has restored, made or edited. last is the job's last success.
func runningAfterChanges(s *store.Snapshot, r *skepv1.GitRecord, summaries []*skepv1.DeploymentSummary, last *skepv1.GitCommit) running {
	stack, status := r.GetSource().GetStack(), r.GetStatus()
	summaryOf := func(revision history.StackRevision, matches func(*skepv1.DeploymentSummary) bool) *skepv1.DeploymentSummary {
		at := slices.IndexFunc(summaries, func(d *skepv1.DeploymentSummary) bool { return d.GetRevision() == revision.Number && matches(d) })
		if at < 0 {
			return nil
		}
		return summaries[at]
	}
	isByHand := func(d *skepv1.DeploymentSummary) bool { return d.GetCommit() == nil && d.GetRollback() == nil }
	all := history.OfStack(s, stack)
	deployed := slices.DeleteFunc(slices.Clone(all), func(revision history.StackRevision) bool {
		return !isCompleteDeployment(revision) && summaryOf(revision, isByHand) == nil
	})
	at, isMixed := history.CurrentOfStack(s, stack, deployed), false
	for i := 0; at < 0 && i < len(all); i++ { // look past the edits of single services
		at = slices.IndexFunc(deployed, func(revision history.StackRevision) bool { return servesSame(revision, all[i]) })
		if at < 0 && all[i].IsRollback { // which keeps guards, and the number of replicas
			at = slices.IndexFunc(deployed, func(revision history.StackRevision) bool { return history.SameRelease(revision, all[i]) })
		}
		isMixed = isMixed || at < 0 && all[i].Message == history.RollbackMessage
	}
	if at < 0 && CurrentMessage(s, stack) == status.GetDeployedMessage() { // the job found the services as they are
		return runningCommit(last)
	}
	if at < 0 {
		return running{text: earlier}
	}
	now := running{text: deployed[at].Message}
	switch d := summaryOf(deployed[at], isDeployedCommit); {
	case now.text != "" && now.text == status.GetDeployedMessage() && last.GetId() == status.GetDeployed().GetId():
		now = runningCommit(last) // which may be a later commit that changed no service
	case d != nil:
		now = runningCommit(d.GetCommit())
	case now.text == "":
		now.text = "a deployment by hand"
	}
	now.isMixed = isMixed
	if isMixed {
		now.text += ", except for services that were rolled back by hand"
	}
	return now
}

func isCompleteDeployment(r history.StackRevision) bool {
	return !r.Incomplete && r.Message != "" && r.Message != history.RollbackMessage
}

// servesSame reports whether two revisions differ only in restarts, and in their jobs and migrations.
func servesSame(a, b history.StackRevision) bool {
	serving := func(r history.StackRevision) []*api.ServiceSpec {
		return slices.DeleteFunc(slices.Clone(r.Specs), workload.RunsToCompletion)
	}
	return slices.EqualFunc(serving(a), serving(b), history.SameButRestart)
}

// CurrentMessage returns the message of the newest complete deployment that a stack's services match, or that a
// rollback has restored. It is "" if there is none.
func CurrentMessage(s *store.Snapshot, stack string) string {
	all := history.OfStack(s, stack)
	deployed := slices.DeleteFunc(slices.Clone(all), func(r history.StackRevision) bool { return !isCompleteDeployment(r) })
	if at := history.CurrentOfStack(s, stack, deployed); at >= 0 {
		return deployed[at].Message
	}
	at := history.CurrentOfStack(s, stack, all)
	if at < 0 || all[at].Message != history.RollbackMessage {
		return ""
	}
	origin := all[history.OriginOf(all, at)]
	if origin.IsRollback {
		return earlier
	}
	return cmp.Or(origin.Message, fmt.Sprint("revision ", origin.Number))
}

// isChangedByHand reports whether a user has changed a service of a stack since the job last did so with success.
func isChangedByHand(s *store.Snapshot, stack string) bool {
	for service := range s.ServicesOfStack(stack) {
		for _, r := range history.WithVerdicts(s, service) {
			isOfJob := IsOfJob(r.Who, stack)
			if isOfJob && !r.Incomplete {
				break
			}
			if !isOfJob && r.Who != history.AutomaticRollback {
				return true
			}
		}
	}
	return false
}
