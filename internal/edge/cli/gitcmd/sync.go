package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

const (
	pollEvery = 500 * time.Millisecond
	// outageTimeout is how long a wait tolerates a swarm without a leader, or a job that does not run.
	outageTimeout = 30 * time.Second
)

func syncCommand(a *cmdutil.App) *cobra.Command {
	var force, detach bool
	c := &cobra.Command{
		Use:   "sync STACK",
		Short: "Check the branch of a stack now",
		Long: `Check the branch now, wait for the deployment of its newest commit, and fail if that fails. A commit that
has failed is tried again. One that has been deployed is deployed again only if the stack's variables have
changed, or with --force, which also ends a manual rollback.

Interrupting the command does not stop the deployment.`,
		Example: `  skep git sync shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req := &skepv1.ControlGitRequest{Stack: given[0]}
			if force {
				req.Action = skepv1.ControlGitRequest_FORCE
			}
			info, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ControlGit, req))
			if err != nil {
				return err
			}
			if detach {
				return a.PrintResponse(info, func() error {
					a.Infof("requested a check of stack %s: `skep git ls %[1]s` shows the result", given[0])
					return nil
				})
			}
			if info, err = await(c.Context(), a, info); err != nil {
				return err
			}
			return conclude(a, info)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "deploy the newest commit even if it has been deployed")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the result")
	return c
}

// await returns the state of a stack once its job has completed the check that info has requested.
func await(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) (*skepv1.GitInfo, error) {
	d, err := a.Connect()
	if err != nil {
		return nil, err
	}
	stack, request, shown := info.GetSource().GetStack(), info.GetSync(), ""
	for fine := time.Now(); info.GetStatus().GetSynced() < request; {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pollEvery):
		}
		list, err := skepclient.New(d).ListGit(ctx, stack)
		if err == nil {
			info = list.GetStacks()[0]
		}
		switch isLate := time.Since(fine) > outageTimeout; {
		case err != nil && (isLate || !deploy.Transient(err)):
			return nil, cmdutil.Unreachable(d, err)
		case info.GetJobError() != "" && isLate:
			return nil, fmt.Errorf("stack %s: %s", stack, info.GetJobError())
		case info.GetPaused() && info.GetStatus().GetState() != skepv1.GitStatus_DEPLOYING:
			return nil, fmt.Errorf("stack %s is paused: `skep git resume %[1]s` continues", stack)
		case err == nil && info.GetJobError() == "":
			fine = time.Now()
		}
		if info.GetStatus().GetState() == skepv1.GitStatus_DEPLOYING && info.GetSummary() != shown {
			shown = info.GetSummary()
			a.Infof("%s", shown)
		}
	}
	return info, nil
}

// conclude prints the result of a check, and fails unless the newest commit has been deployed.
func conclude(a *cmdutil.App, info *skepv1.GitInfo) error {
	stack, status := info.GetSource().GetStack(), info.GetStatus()
	if status.GetOutput() != "" && status.GetFetchError() == "" {
		a.Infof("%s", status.GetOutput())
	}
	var failure error
	switch {
	case status.GetFetchError() != "":
		failure = fmt.Errorf("stack %s cannot read its branch: %s", stack, status.GetFetchError())
	case status.GetError() != "":
		failure = fmt.Errorf("commit %s of stack %s failed: %s", gitsource.ShortID(status.GetAttempted()), stack, status.GetError())
	case info.GetRunning() == "":
		a.Infof("stack %s: %s", stack, stateOf(info))
	default:
		a.Infof("stack %s runs %s: %s", stack, info.GetRunning(), stateOf(info))
	}
	return errors.Join(a.PrintResponse(info, nil), failure)
}
