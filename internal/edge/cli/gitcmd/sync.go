package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func syncCommand(a *cmdutil.App) *cobra.Command {
	var force, detach, accept, plan, skipBackup bool
	var commit string
	c := &cobra.Command{
		Use:   "sync STACK",
		Short: "Check the branch of a stack now",
		Long: `Check the branch now, show the log of its newest commit's deployment, and fail if that fails. A commit that
has failed is tried again. One that has been deployed is deployed again only if the stack's variables have
changed, or with --force. Both end a manual rollback, which skep env apply does not.

A newer commit replaces a deployment that only waits. It first waits for its images, and for the end of the
stack's running jobs and migrations. --force skips these waits, and so may interrupt a migration.

A commit that needs consent is held. Read its warnings, and then deploy it with --accept, which covers only
the commit that is held at that moment. With --commit, the command fails if that is another one.

--plan shows what the newest commit would change, and which grants it needs. The regular checks continue, so
pause the stack to review commits before they are deployed.

Interrupting the command does not stop the deployment.`,
		Example: `  skep git sync shop
  skep git sync --plan shop
  skep git sync --accept shop`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req := &skepv1.ControlGitRequest{Stack: given[0], Accept: accept, HeldCommit: commit, Plan: plan, SkipBackup: skipBackup}
			if force {
				req.Action = skepv1.ControlGitRequest_FORCE
			}
			if commit != "" && !accept {
				return errors.New("--commit names the commit to accept: add --accept, or leave it out")
			}
			info, err := control(c.Context(), a, req)
			if err != nil {
				return err
			}
			if plan {
				return showPlan(c.Context(), a, info)
			}
			if accept {
				a.Infof("accepted commit %s", gitsource.Message(info.GetStatus().GetAttempted()))
			}
			if detach {
				return a.PrintResponse(info, func() error {
					a.Infof("requested a check of stack %s: `skep git ls %[1]s` shows the result", given[0])
					return nil
				})
			}
			info, log, err := await(c.Context(), a, info)
			if err != nil {
				return err
			}
			return conclude(a, info, log)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "deploy the newest commit even if it has been deployed, or a migration is running")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the result")
	c.Flags().BoolVar(&accept, "accept", false, "deploy the commit that is held because it needs consent")
	c.Flags().StringVar(&commit, "commit", "", "with --accept: the ID of the commit whose warnings you have read")
	c.Flags().BoolVar(&plan, "plan", false, "show what the newest commit would change, and request no deployment")
	c.Flags().BoolVar(&skipBackup, "skip-backup", false, "make no backup for the label skep.backup.before-deploy")
	for _, other := range []string{"force", "detach", "accept", "skip-backup"} {
		c.MarkFlagsMutuallyExclusive("plan", other)
	}
	return c
}

func control(ctx context.Context, a *cmdutil.App, req *skepv1.ControlGitRequest) (*skepv1.GitInfo, error) {
	return cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ControlGit, req))
}

// printOutput prints the warnings and the output of the last attempt, except for what its log has shown.
func printOutput(a *cmdutil.App, info *skepv1.GitInfo, log *logFollower) {
	status := info.GetStatus()
	output := status.GetOutput()
	if log.hasPrintedAll(status.GetSummaryId()) {
		isNew := func(w warning.Warning) bool { return !log.hasPrinted(strings.TrimSuffix(w.Message(), "…")) }
		output = strings.TrimSpace(warning.Lines(warning.Filter(warning.FromProto(status.GetWarnings()), isNew)))
	}
	if output != "" {
		a.Infof("%s", output)
	}
	if !info.GetRollsBack() && status.GetState() == skepv1.GitStatus_FAILED && log.hasChangedServices() {
		a.Infof("note: %s", gitsource.RollbackAdvice(info.GetSource().GetStack()))
	}
	if !info.GetHold() && slices.ContainsFunc(gitsource.Warnings(status), warning.Warning.NeedsConsent) {
		a.Infof("note: %s", gitsource.HoldAdvice(info.GetSource().GetStack()))
	}
	if replaced := status.GetReplaced(); replaced != nil {
		a.Infof("note: commit %s was replaced by a newer one before its deployment had ended", gitsource.ShortID(replaced))
	}
}

// conclude prints the result of a check, and fails unless the newest commit has been deployed.
func conclude(a *cmdutil.App, info *skepv1.GitInfo, log *logFollower) error {
	stack, status := info.GetSource().GetStack(), info.GetStatus()
	if status.GetFetchError() == "" {
		printOutput(a, info, log)
	}
	var failure error
	switch commit := gitsource.ShortID(status.GetAttempted()); {
	case status.GetFetchError() != "":
		failure = fmt.Errorf("stack %s cannot read its branch: %s", stack, status.GetFetchError())
	case status.GetState() == skepv1.GitStatus_HELD:
		failure = fmt.Errorf("commit %s of stack %s is held, because it needs consent. %s",
			commit, stack, gitsource.AcceptAdvice(stack, status))
	case status.GetState() == skepv1.GitStatus_WAITING:
		failure = fmt.Errorf("commit %s of stack %s waits, and is tried again: %s", commit, stack, log.shorten(status.GetError()))
	case status.GetError() != "":
		failure = fmt.Errorf("commit %s of stack %s failed: %s", commit, stack, log.shorten(status.GetError()))
		failure = deploy.WithRunbook(failure, log.runbook(status.GetSummaryId()))
	case info.GetRunning() == "":
		a.Infof("stack %s: %s", stack, stateOf(info))
	default:
		a.Infof("stack %s runs %s: %s", stack, info.GetRunning(), stateOf(info))
	}
	return errors.Join(a.PrintResponse(info, nil), failure)
}
