package swarmcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func nodesDismissCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "dismiss NODE",
		Short: "End the note about the credentials that a removed manager knew",
		Long: `After a manager is removed by force, skep status lists the credentials that were on its disk, until you have
replaced them. End that note if the disk is destroyed or erased. This replaces nothing, and cannot be undone.`,
		Example: `  skep nodes dismiss server3`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).DismissFormerManager, &skepv1.DismissFormerManagerRequest{Node: given[0]})
			return cmdutil.Show(c.Context(), a, request, func(*skepv1.DismissFormerManagerResponse) error {
				a.Infof("dismissed the note about %s", given[0])
				return nil
			})
		},
	}
}
