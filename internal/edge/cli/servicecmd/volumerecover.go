package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeRecoverCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.KeptStandbySelector)
	var detach bool
	c := &cobra.Command{
		Use:   "recover VOLUME",
		Short: "Go back to a standby copy that was kept",
		Long: `Go back to a standby copy that was kept because it is the last copy of its data, as after a release with
--ignore-standby. skep volume ls lists such copies. If a volume has several, name one by its ID.

The tasks stop, and start again on the standby's node, with all volumes of that copy. The data that they
have written meanwhile is kept for a day, for skep volume revert. The copy is verified as for a failover.

While a replica still waits for its lost node, use skep volume failover.`,
		Example: `  skep volume recover shop_data --plan
  skep volume recover shop_data`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Name = given[0]
			return runTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).RecoverStandby, req), req.GetDryRun(), detach)
		},
	}
	c.Flags().BoolVar(&req.AcceptDamage, "accept-damage", false, "use the copy although some of its files are damaged")
	c.Flags().BoolVar(&req.DryRun, "plan", false, "show the copy and the tasks, and change nothing")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks run")
	return c
}
