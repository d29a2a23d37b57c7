package swarmcmd

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func nodesRecoverQuorumCommand(a *cmdutil.App) *cobra.Command {
	var address string
	var force, yes bool
	c := &cobra.Command{
		Use:   "recover-quorum",
		Short: "Continue with one manager after the others are lost",
		Long: `Make the manager that the command connects to the only one, like Docker's --force-new-cluster. It keeps
the services, secrets and workers, but lacks any change that had not reached it.

First try to start the lost managers. If they are gone for good, run skep recover on each remaining one, and
choose the one with the highest commit. Never start the lost managers from their old disks afterwards: they
could form the old swarm beside this one.`,
		Example: `  skep -H ssh://root@server1 nodes recover-quorum`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Connect()
			if err != nil {
				return err
			}
			found, err := d.Info(c.Context(), client.InfoOptions{})
			if err != nil {
				return cmdutil.Unreachable(d, err)
			}
			name, s := found.Info.Name, found.Info.Swarm
			switch {
			case s.LocalNodeState == swarm.LocalNodeStateLocked:
				return fmt.Errorf("manager %s is locked: unlock it with `skep unlock`", name)
			case !inSwarm(s):
				return fmt.Errorf("node %s is in no swarm: name a remaining manager with -H, or see `skep backup restore --help`", name)
			case s.Cluster != nil && !force:
				return fmt.Errorf("the swarm of %s has a quorum: remove lost managers with `skep nodes rm`, or give --force to drop all others", name)
			}
			a.Infof("Node %s will become the only manager. The others must never start with their old state.", name)
			if err := a.Confirm(yes); err != nil {
				return err
			}
			result, err := d.SwarmInit(c.Context(), client.SwarmInitOptions{ForceNewCluster: true, AdvertiseAddr: address})
			if err != nil {
				return fmt.Errorf("recover the quorum on %s: %w", name, err)
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"node_id": result.NodeID})
			}
			a.Infof("%s is the only manager. Remove the lost ones with `skep nodes rm`, and add others with `skep nodes add --manager`.", name)
			return nil
		},
	}
	c.Flags().StringVar(&address, "advertise-addr", "", "address at which the other nodes reach the manager (default: the current one)")
	c.Flags().BoolVar(&force, "force", false, "continue alone even if the swarm has a quorum")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}
