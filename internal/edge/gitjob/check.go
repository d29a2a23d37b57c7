package gitjob

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
)

// check reads the branch, and begins a deployment if necessary. With onlyNew, it repeats no attempt unless a user has
// asked for that. It fails only when ctx ends.
func (j *job) check(ctx context.Context, onlyNew bool) error {
	defer j.cleanUp()
	j.concludeOrphan(ctx)
	r, status := j.order.GetRecord(), j.status
	blocker := j.order.GetRunningJob()
	if j.isForced() {
		blocker = ""
	}
	repeats, wasBlocked := j.repeats() && (!onlyNew || gitsource.Requested(r)), status.GetBlockedBy() != ""
	staysBlocked, skip := wasBlocked && blocker != "", status.GetHead().GetId()
	if (repeats || wasBlocked) && !staysBlocked {
		skip = ""
	}
	f := j.fetch(ctx, r, skip)
	j.noteReachability(f, gitsource.Requested(r))
	isDue := staysBlocked && f.Unreachable == ""
	if f.Commit != nil {
		status.Head, status.BlockedBy, isDue = f.Commit, "", repeats || f.Content != status.GetContent()
	}
	switch {
	case isDue && blocker != "":
		status.BlockedBy = blocker
	case isDue:
		return j.begin(ctx, f)
	case j.active != nil && f.Unreachable != "" && r.GetSync() > j.active.sync: // the request has failed
		j.active.sync, status.Synced = r.GetSync(), r.GetSync()
	case j.active != nil:
		j.active.sync = r.GetSync()
	default:
		status.Synced = r.GetSync()
	}
	return ctx.Err()
}

// concludeOrphan takes the leader's verdict for an attempt that an earlier task of the job has left. Repeating that
// attempt would undo a rollback.
func (j *job) concludeOrphan(ctx context.Context) {
	status := j.status
	if j.active != nil || status.GetState() != skepv1.GitStatus_DEPLOYING || j.isForced() {
		return
	}
	if d := j.leadersVerdict(ctx, status.GetSummaryId()); d != nil {
		result := deployments.Result{Changed: true, Error: d.GetError(), WarningDetails: warning.FromProto(status.GetWarnings())}
		j.active = &attempt{sync: j.order.GetRecord().GetSync(), outcome: outcome{Result: result}}
		j.conclude()
	}
}

// handledSync returns the last request for a check that is complete, or that the active attempt will complete.
func (j *job) handledSync() uint64 {
	if j.active != nil {
		return max(j.active.sync, j.order.GetRecord().GetApplySync())
	}
	return j.status.GetSynced()
}

func (j *job) isForced() bool {
	return j.order.GetRecord().GetForcedSync() > max(j.handledSync(), j.usedForce)
}

// skipsBackup reports whether a request that is not handled yet deploys without a backup.
func (j *job) skipsBackup() bool {
	return j.order.GetRecord().GetSkipBackupSync() > max(j.handledSync(), j.usedSkip)
}

// repeats reports whether the content of the last attempt is deployed again.
func (j *job) repeats() bool {
	if j.active == nil {
		return j.isForced() || gitsource.Repeats(j.order, time.Since(j.attempted))
	}
	r := j.order.GetRecord()
	appliesVariables := r.GetSync() > j.handledSync() && j.order.GetVariables() != j.status.GetVariables()
	return j.isForced() || j.skipsBackup() || appliesVariables || r.GetGeneration() != j.status.GetGeneration()
}

// interval returns the time from one check to the next.
func (j *job) interval() time.Duration {
	every := j.order.GetRecord().GetSource().GetEvery().AsDuration()
	if j.status.GetState() == skepv1.GitStatus_WAITING {
		return min(every, gitsource.WaitingDelay(j.status))
	}
	return every
}

// noteReachability records why the branch cannot be read. One failure in a row is not reported, and neither is a mere
// change of the error's text, unless a user waits for the result.
func (j *job) noteReachability(f fetched, isRequested bool) {
	isNews := j.status.GetFetchError() == "" && j.unreachable || f.OfferedHostKey != j.status.GetOfferedHostKey()
	j.unreachable = f.Unreachable != ""
	if j.unreachable && !isNews && !isRequested {
		return
	}
	if j.unreachable {
		j.logf("cannot read the branch: %s", f.Unreachable)
	}
	j.status.FetchError, j.status.OfferedHostKey = f.Unreachable, f.OfferedHostKey
}
