package gitcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func rotateCommand(a *cmdutil.App) *cobra.Command {
	var tokenFile string
	c := &cobra.Command{
		Use:   "rotate STACK",
		Short: "Replace the token or the deploy key of a stack",
		Long: `Replace the credential with which a stack reads its repository. All settings stay, and so do the webhook, a
pause, a rollback and a held or failed commit. Only admins can do so.

For an HTTPS URL, give the new token. It is tested before anything else uses it. If it cannot read the
branch, the command fails, and the stack keeps the old one.

For an SSH URL, the swarm generates a new deploy key, which you add to the repository. The old key stays in
use until then. skep git ls STACK shows the new one again, and skep git sync --plan STACK tests it.

Then revoke the old token or key at the git host.`,
		Example: `  skep git rotate blog --token-file token.txt
  skep git rotate shop`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			req := &skepv1.RotateGitRequest{Stack: given[0]}
			req.Token, err = readText(a, "--token-file", tokenFile)
			if err != nil {
				return err
			}
			info, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RotateGit, req))
			if err != nil {
				return err
			}
			if req.GetToken() != "" {
				return tryToken(c.Context(), a, info)
			}
			a.Infof("replaced the deploy key of stack %s", given[0])
			printDeployKey(a, info)
			a.Infof("Test it with `skep git sync --plan %s`, and then remove the old key there.", given[0])
			return a.PrintResponse(info, nil)
		},
	}
	c.Flags().StringVar(&tokenFile, "token-file", "", "file with the new token for HTTPS, or - for standard input")
	return c
}

// tryToken waits until the job of a stack has used a new token, unless it does not run.
func tryToken(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) error {
	stack := info.GetSource().GetStack()
	if source := info.GetSource(); source.GetUrl() != gitsource.URLWithoutUser(source) {
		a.Infof("note: the stack's URL also has a user name. If that is an old token, repeat your `skep git add` command without it")
	}
	if info.GetJobError() != "" {
		a.Infof("the job of stack %s does not run, so the token has not been tested: it replaces the old one only if it works then. "+
			"Check with `skep git sync --plan %[1]s` before you revoke that", stack)
		return a.PrintResponse(info, nil)
	}
	info, err := awaitPlan(ctx, a, info)
	if err != nil {
		return err
	}
	if err := tokenError(info); err != nil {
		return errors.Join(a.PrintResponse(info, nil), err)
	}
	a.Infof("replaced the token of stack %s, and the server accepts it: revoke the old token there", stack)
	return a.PrintResponse(info, nil)
}

// tokenError returns why the plan that has tested a new token has not accepted it, or nil.
func tokenError(info *skepv1.GitInfo) error {
	if plan := info.GetStatus().GetPlan(); plan.GetCommit() == nil {
		return fmt.Errorf("stack %s keeps its old token, because the new one cannot read the branch: %s",
			info.GetSource().GetStack(), plan.GetError())
	}
	return nil
}
