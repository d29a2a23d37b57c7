package gitcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// jobTimeout is how long a wait tolerates a job that does not run.
const jobTimeout = 30 * time.Second

// await returns the state of a stack once its job has completed the check that requested names, and prints the log of
// its deployment meanwhile. It fails if that was replaced. If it has ended and the next one has begun, await returns
// the later result.
func await(ctx context.Context, a *cmdutil.App, requested *skepv1.GitInfo) (*skepv1.GitInfo, *logFollower, error) {
	shown, log := "", &logFollower{a: a, stack: requested.GetSource().GetStack()}
	info, err := awaitStack(ctx, a, requested, func(info *skepv1.GitInfo) (bool, error) {
		status := info.GetStatus()
		isDeploying := status.GetState() == skepv1.GitStatus_DEPLOYING
		isApplying := status.GetApply() != nil && !status.GetApply().GetEnded()
		if (isDeploying || isApplying || status.GetBlockedBy() != "") && status.GetSynced() < requested.GetSync() && info.GetSummary() != shown {
			shown = info.GetSummary()
			a.Infof("%s", shown)
		}
		if id := status.GetSummaryId(); isDeploying || id == log.id || id != requested.GetStatus().GetSummaryId() {
			log.print(ctx, id)
		}
		switch hasResult := !isDeploying || status.GetFetchError() != ""; {
		case status.GetSynced() >= requested.GetSync() && hasResult:
			return true, nil
		case status.GetSynced() >= requested.GetSync() && status.GetReplaced() != nil:
			return false, errors.Join(a.PrintResponse(info, nil),
				fmt.Errorf("commit %s of stack %s was replaced by %s before its deployment had ended: see `skep git ls %[2]s`",
					gitsource.ShortID(status.GetReplaced()), info.GetSource().GetStack(), gitsource.ShortID(status.GetAttempted())))
		case info.GetPaused() && !isDeploying:
			return false, fmt.Errorf("stack %s is paused: `skep git resume %[1]s` continues", info.GetSource().GetStack())
		}
		return false, nil
	})
	return info, log, err
}

// awaitPlan returns the state of a stack once it has the plan that requested names.
func awaitPlan(ctx context.Context, a *cmdutil.App, requested *skepv1.GitInfo) (*skepv1.GitInfo, error) {
	return awaitStack(ctx, a, requested, func(info *skepv1.GitInfo) (bool, error) {
		return info.GetStatus().GetPlan().GetRequest() >= requested.GetPlanRequest(), nil
	})
}

// awaitStack reads the state of a stack until isDone accepts it or fails, or until its job has not run for too long.
func awaitStack(
	ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo, isDone func(*skepv1.GitInfo) (bool, error),
) (*skepv1.GitInfo, error) {
	if done, err := isDone(info); done || err != nil {
		return info, err
	}
	stack, jobRan := info.GetSource().GetStack(), time.Now()
	var failure error
	err := cmdutil.Poll(ctx, a, cmdutil.With((*skepclient.Client).ListGit, stack), func(list *skepv1.ListGitResponse) (done bool) {
		info = list.GetStacks()[0]
		if info.GetJobError() == "" {
			jobRan = time.Now()
		}
		done, failure = isDone(info)
		if !done && failure == nil && time.Since(jobRan) > jobTimeout {
			failure = fmt.Errorf("stack %s: %s", stack, info.GetJobError())
		}
		return done || failure != nil
	})
	if err != nil && (ctx.Err() != nil || deploy.Transient(err)) {
		const unfinished = "the swarm continues with the request for stack %s: `skep git ls %[1]s` shows its state"
		err = cmdutil.Unfinished(err, fmt.Sprintf(unfinished, stack))
	}
	return info, cmp.Or(err, failure)
}
