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

For an HTTPS URL, give the new token. The command stores it, and then fails if the server refuses it.

For an SSH URL, the swarm generates a new deploy key. No commit is deployed until you have added it to the
repository. skep git ls STACK shows it again.

Then revoke the old token or key at the git host.`,
		Example: `  skep git rotate blog --token-file token.txt
  skep git rotate shop`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			req := &skepv1.RotateGitRequest{Stack: given[0]}
			if req.Token, err = readText(a, "--token-file", tokenFile); err != nil {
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
			a.Infof("Remove the old key there. `skep git sync --plan %s` then tests the new one.", given[0])
			return a.PrintResponse(info, nil)
		},
	}
	c.Flags().StringVar(&tokenFile, "token-file", "", "file with the new token for HTTPS, or - for standard input")
	return c
}

// tryToken waits until the job of a stack has used a new token, unless it does not run.
func tryToken(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) error {
	stack := info.GetSource().GetStack()
	a.Infof("replaced the token of stack %s", stack)
	if source := info.GetSource(); source.GetUrl() != gitsource.URLWithoutUser(source) {
		a.Infof("note: its URL also has a user name. If that is an old token, repeat your `skep git add` command without it")
	}
	if info.GetJobError() != "" {
		a.Infof("it has not been tested: `skep git ls %s` shows the result of the next check", stack)
		return a.PrintResponse(info, nil)
	}
	info, err := awaitPlan(ctx, a, info)
	if err != nil {
		return err
	}
	if cause := info.GetStatus().GetFetchError(); cause != "" {
		return errors.Join(a.PrintResponse(info, nil),
			fmt.Errorf("stack %s has the new token, but cannot read its branch: %s", stack, cause))
	}
	a.Infof("the server accepts it: revoke the old token there. New commits are deployed with the next check")
	return a.PrintResponse(info, nil)
}
