package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

const (
	pollEvery = 250 * time.Millisecond
	// outageTimeout is how long a wait tolerates a swarm without a leader, or a job that does not run.
	outageTimeout = 30 * time.Second
)

// await returns the state of a stack once its job has completed the check that requested names, and prints the log of
// its deployment meanwhile. It fails if that was replaced. If it has ended and the next one has begun, await returns
// the later result.
func await(ctx context.Context, a *cmdutil.App, requested *skepv1.GitInfo) (*skepv1.GitInfo, *logFollower, error) {
	shown, log := "", &logFollower{a: a, stack: requested.GetSource().GetStack()}
	info, err := poll(ctx, a, requested, func(info *skepv1.GitInfo) (bool, error) {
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
	return poll(ctx, a, requested, func(info *skepv1.GitInfo) (bool, error) {
		return info.GetStatus().GetPlan().GetRequest() >= requested.GetPlanRequest(), nil
	})
}

// poll reads the state of a stack until isDone accepts it or fails.
func poll(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo, isDone func(*skepv1.GitInfo) (bool, error)) (*skepv1.GitInfo, error) {
	d, err := a.ConnectSwarm(ctx)
	if err != nil {
		return nil, err
	}
	stack := info.GetSource().GetStack()
	unfinished := fmt.Sprintf("the swarm continues with the request for stack %s: `skep git ls %[1]s` shows its state", stack)
	for fine := time.Now(); ; {
		if done, err := isDone(info); done || err != nil {
			return info, err
		}
		select {
		case <-ctx.Done():
			return nil, cmdutil.Unfinished(ctx.Err(), unfinished)
		case <-time.After(pollEvery):
		}
		list, err := skepclient.New(d).ListGit(ctx, stack)
		if err == nil {
			info = list.GetStacks()[0]
		}
		switch isLate := time.Since(fine) > outageTimeout; {
		case err != nil && (ctx.Err() != nil || isLate && deploy.Transient(err)):
			return nil, cmdutil.Unfinished(cmdutil.Unreachable(d, err), unfinished)
		case err != nil && !deploy.Transient(err):
			return nil, cmdutil.Unreachable(d, err)
		case info.GetJobError() != "" && isLate:
			return nil, fmt.Errorf("stack %s: %s", stack, info.GetJobError())
		case err == nil && info.GetJobError() == "":
			fine = time.Now()
		}
	}
}
