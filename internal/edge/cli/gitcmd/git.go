// Package gitcmd has the commands `skep git` and `skep env`. They only call the API: the repository is read by a job in
// the swarm, never by this program.
package gitcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	c := &cobra.Command{
		Use:   "git",
		Short: "Deploy stacks from git branches",
		Long: `Connect a stack to a branch, and every push to it is deployed, as by skep deploy --copy-files. A job
in the swarm checks the branch every minute, with the rights of an operator of that stack. So every user who
can push to the branch has these rights too.

skep deployments shows the result and the log of each commit. If its rollout fails, its stateless services
are rolled back, and it is not tried again. A manual rollback lasts until the next commit.
A commit that needs consent is held until an operator accepts it.`,
		Example: `  skep git add shop git@github.com:acme/shop.git --branch main
  skep git ls
  skep git sync shop`,
		RunE: cmdutil.RequireSubcommand,
	}
	c.AddCommand(addCommand(a), lsCommand(a), syncCommand(a), hookCommand(a), holdCommand(a), setCommand(a), trustCommand(a), rmCommand(a),
		rotateCommand(a), dismissCommand(a),
		switchCommand(a, "pause", "Stop deploying the commits of a stack", skepv1.ControlGitRequest_PAUSE,
			"Stop checking the branch of a stack. A deployment that has begun continues.",
			"paused stack %s: `skep git resume %[1]s` continues"),
		switchCommand(a, "resume", "Deploy the commits of a paused stack again", skepv1.ControlGitRequest_RESUME,
			"Check the branch of a paused stack again, and deploy its newest commit if that is new.", "stack %s follows its branch again"))
	return []*cobra.Command{c, envCommand(a)}
}

func switchCommand(a *cmdutil.App, verb, short string, action skepv1.ControlGitRequest_Action, long, done string) *cobra.Command {
	return &cobra.Command{
		Use: verb + " STACK", Short: short, Long: long, Example: fmt.Sprintf("  skep git %s shop", verb), Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).ControlGit, &skepv1.ControlGitRequest{Stack: given[0], Action: action})
			return cmdutil.Show(c.Context(), a, request, func(*skepv1.GitInfo) error {
				a.Infof(done, given[0])
				return nil
			})
		},
	}
}

func rmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rm STACK",
		Short: "Disconnect a stack from its branch",
		Long: `Disconnect a stack from its branch, and delete its deploy key or token. The stack keeps running,
and its variables stay.`,
		Example: `  skep git rm shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveGit, given[0]), func(*skepv1.RemoveGitResponse) error {
				a.Infof("stack %s no longer follows a branch; `skep rm %[1]s` removes its services", given[0])
				return nil
			})
		},
	}
}
