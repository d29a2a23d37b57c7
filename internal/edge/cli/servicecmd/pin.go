package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func pinCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "pin SERVICE NODE",
		Short: "Keep an imported service on another node",
		Long: `A service from skep import --project is kept on its node by a constraint while it uses that host's
files, ports or network. This command replaces the node in that constraint. Deployments and rollbacks
keep the new one.

It copies nothing. Put the sources of the service's bind mounts on the node first: the command refuses
if one is missing, but cannot tell whether it has the right data. Volumes follow with skep volume move.
A service that has data must be scaled to 0, unless its node has been removed. skep explain lists the
steps for a service.

A task that has finished does not run again. A job without a schedule does, as after every update.`,
		Example: `  # After copying nginx.conf to server2
  skep pin proxy_nginx server2`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, args []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			serviceID, nodeID, err := deploy.Pin(c.Context(), d, args[0], args[1])
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]any{"service": serviceID, "node": nodeID})
			}
			a.Infof("service %s is kept on node %s", args[0], args[1])
			return nil
		},
	}
}
