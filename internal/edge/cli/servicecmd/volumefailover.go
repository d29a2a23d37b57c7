package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeFailoverCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.FailOverVolumeRequest)
	var detach bool
	c := &cobra.Command{
		Use:   "failover VOLUME",
		Short: "Start the tasks of a lost node on their standby copy",
		Long: `Start the tasks of a lost node on the copy that the label skep.standby keeps on another node. All volumes
of the replica fail over together, with all services that use them. What was written after the copy was
made is not in it; --plan shows its time.

The command first checks the names and sizes of the files in the copy, and reads their contents for up to
10 seconds. It refuses a copy that is damaged, unless you add --accept-damage.

A node that is only cut off still runs its tasks, even after skep nodes rm. So power it off first, and
confirm that with --node-is-off. Services with the label skep.fence need no confirmation once their
leases have expired.

If the node returns, its data is kept, and no task starts on it unless you run skep volume assign.`,
		Example: `  skep volume failover shop_db --plan
  skep volume failover shop_db --node-is-off`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Name = given[0]
			return runTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).FailOverVolume, req), req.GetDryRun(), detach)
		},
	}
	c.Flags().BoolVar(&req.NodeIsOff, "node-is-off", false, "confirm that the volume's node is powered off")
	c.Flags().BoolVar(&req.AcceptDamage, "accept-damage", false, "use the copy even if files in it are damaged")
	c.Flags().BoolVar(&req.DryRun, "plan", false, "show the copy and the tasks, and change nothing")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks run")
	return c
}
