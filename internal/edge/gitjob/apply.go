package gitjob

import (
	"context"
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

// apply deploys the commit that runs with the current variables. It leaves the last attempt in the status alone, so
// that the next check neither ends a rollback nor retries a failed commit. It fails only when ctx ends.
func (j *job) apply(ctx context.Context) error {
	defer j.cleanUp()
	r, status := j.order.GetRecord(), j.status
	if status.GetApply().GetRequest() != r.GetApplySync() { // otherwise an earlier task of the job has begun it
		status.Apply = &skepv1.GitApply{Request: r.GetApplySync()}
	}
	a, stack := status.GetApply(), r.GetSource().GetStack()
	if r.GetApplyCommit() == nil || j.active != nil {
		a.Ended, a.Error = true, fmt.Sprintf("another deployment has begun meanwhile: see `skep git ls %s`", stack)
		return nil
	}
	if d := j.leadersVerdict(ctx, a.GetSummaryId()); d != nil {
		a.Ended, a.Error, status.Synced = true, d.GetError(), max(status.GetSynced(), r.GetApplySync())
		return nil
	}
	j.logf("applying the variables to %s", gitsource.Message(r.GetApplyCommit()))
	f := j.fetchCommit(ctx, r, r.GetApplyCommit().GetId())
	if f.Commit == nil {
		f.Refused = fmt.Sprintf("cannot fetch commit %s: %s\n`skep git sync %s` applies the variables to the newest commit of the branch",
			gitsource.ShortID(r.GetApplyCommit()), f.Unreachable, stack)
	}
	f.Commit = r.GetApplyCommit()
	if a.GetSummaryId() == "" { // only now, because the leader ends a summary whose client is silent
		a.SummaryId = j.openSummary(ctx, f.Commit)
	}
	if err := j.report(ctx); err != nil {
		return err
	}
	o := j.deployAndRecord(ctx, deployRequest{
		source: r.GetSource(), fetched: f, accept: !r.GetHold(), summaryID: a.GetSummaryId(), except: j.order.GetSkippedJobs(),
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	a.Ended, a.Error, status.Synced = true, o.Error, max(status.GetSynced(), r.GetApplySync())
	if o.Reason == deployments.NeedsConsent {
		a.Error = fmt.Sprintf("these variables need consent, so nothing was changed: correct them, or run `skep git sync %s` and "+
			"accept the commit", stack)
	}
	// In any other state, the variables identify what a user has seen of the last attempt.
	if o.Error == "" && status.GetState() == skepv1.GitStatus_DEPLOYED {
		status.Variables = j.order.GetVariables()
	}
	return nil
}
