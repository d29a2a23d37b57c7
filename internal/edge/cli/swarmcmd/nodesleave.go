package swarmcmd

import (
	"fmt"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func nodesLeaveCommand(a *cmdutil.App) *cobra.Command {
	var force, yes bool
	c := &cobra.Command{
		Use:   "leave",
		Short: "Take a node out of its swarm, and keep its volumes",
		Long: `Take the node that the command connects to out of its swarm, as docker swarm leave does. Its tasks are
stopped with their stop signals and grace periods, and removed. Its images and named volumes are kept. It
can then join again, as a new node.

A manager needs --force, and deletes its copy of the swarm's state. Demote it first, unless the swarm has
removed it or you are restoring a backup.`,
		Example: `  # Let a server that was removed join again
  skep -H ssh://root@server3 nodes leave --force
  skep nodes add ssh://root@server3`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Connect()
			if err != nil {
				return err
			}
			found, err := d.Info(c.Context(), client.InfoOptions{})
			if err != nil {
				return cmdutil.Unreachable(d, err)
			}
			name := found.Info.Name
			if !inSwarm(found.Info.Swarm) {
				return fmt.Errorf("node %s is in no swarm: join it with `skep nodes add` or `skep up --join`", name)
			}
			a.Infof("Node %s will leave its swarm, and its tasks will be removed.", name)
			if found.Info.Swarm.ControlAvailable {
				a.Infof("It is a manager. If it is the last one, all services and secrets of the swarm are deleted.")
			}
			if err := a.Confirm(yes); err != nil {
				return err
			}
			if _, err := d.SwarmLeave(c.Context(), client.SwarmLeaveOptions{Force: force}); err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"node_id": found.Info.Swarm.NodeID})
			}
			a.Infof("node %s has left the swarm", name)
			return nil
		},
	}
	c.Flags().BoolVar(&force, "force", false, "leave even if the node is a manager")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}
