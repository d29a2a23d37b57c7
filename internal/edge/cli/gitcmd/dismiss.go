package gitcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func dismissCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "dismiss STACK",
		Short: "Keep the services that are not in a stack's files",
		Long: `End the problem or the note of skep status about the services of a stack that are not in its files. They keep
running. Services that later commits remove are reported again.`,
		Example: `  skep git dismiss shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).ControlGit, &skepv1.ControlGitRequest{Stack: given[0], DismissLeft: true})
			return cmdutil.Show(c.Context(), a, request, func(*skepv1.GitInfo) error {
				a.Infof("stack %s keeps the services that are not in its files", given[0])
				return nil
			})
		},
	}
}
