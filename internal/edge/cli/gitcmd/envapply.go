package gitcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func envApplyCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "apply STACK",
		Short: "Apply the stored variables to the commit that runs",
		Long: `Deploy the commit that a stack runs again, with the stored variables, and show the log. Unlike skep git sync,
this keeps a rollback, retries no failed commit, and works while the stack is paused.

The stack must follow a git branch. Other stacks get the variables with their next deployment.`,
		Example: `  skep env apply shop`,
		Args:    cmdutil.Args(1, 1),
		RunE:    func(c *cobra.Command, given []string) error { return applyVariables(c.Context(), a, given[0]) },
	}
}

func applyVariables(ctx context.Context, a *cmdutil.App, stack string) error {
	requested, err := control(ctx, a, &skepv1.ControlGitRequest{Stack: stack, ApplyVariables: true})
	if err != nil {
		return err
	}
	log := &logFollower{a: a, stack: stack}
	info, err := awaitStack(ctx, a, requested, func(info *skepv1.GitInfo) (bool, error) {
		apply := info.GetStatus().GetApply()
		if apply.GetRequest() < requested.GetSync() {
			return false, nil
		}
		log.print(ctx, apply.GetSummaryId())
		return apply.GetEnded(), nil
	})
	if err != nil {
		return err
	}
	if cause := info.GetStatus().GetApply().GetError(); cause != "" {
		return errors.Join(a.PrintResponse(info, nil), fmt.Errorf("apply the variables of stack %s: %s", stack, log.shorten(cause)))
	}
	a.Infof("stack %s runs %s with the stored variables", stack, info.GetRunning())
	return a.PrintResponse(info, nil)
}
