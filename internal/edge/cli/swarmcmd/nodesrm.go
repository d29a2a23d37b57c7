package swarmcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// demoteTimeout is how long a lost manager may take to leave the raft group.
const demoteTimeout = 30 * time.Second

func nodesRemoveCommand(a *cmdutil.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "rm NODE",
		Short: "Remove a node that is lost for good",
		Long: `Remove a node that is down from the swarm, as docker node demote and docker node rm --force do. Its
certificate is revoked, so the host has to join again. Make sure that it is off: if it is only
unreachable, its tasks may still run and write to their volumes. It stops them when it reaches a manager.

It first lists the volumes on the node, the replicas that keep waiting for a restore or a release, and
those that will start without their data.`,
		Example: `  skep nodes rm server3`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			found, err := d.NodeInspect(c.Context(), given[0], client.NodeInspectOptions{})
			if err != nil {
				return err
			}
			if found.Node.Status.State != swarm.NodeStateDown {
				return fmt.Errorf("node %s is not down: run `skep drain %[1]s`, and then `skep down` there", given[0])
			}
			if err := printNodeData(c.Context(), a, d, found.Node); err != nil { // as with the managers of Docker Engine
				a.Infof("warning: the data on node %s is not known: %v", given[0], err)
			}
			a.Infof("Node %s will be removed from the swarm. Make sure that it is off.", given[0])
			if err := a.Confirm(yes); err != nil {
				return err
			}
			if err := removeNode(c.Context(), d, found.Node); err != nil {
				return fmt.Errorf("remove node %s: %w", given[0], err)
			}
			if a.JSON {
				return a.PrintJSON(found.Node)
			}
			a.Infof("removed node %s", given[0])
			return nil
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

// removeNode demotes a node if it is a manager, and removes it.
func removeNode(ctx context.Context, d *client.Client, n swarm.Node) error {
	if n.Spec.Role == swarm.NodeRoleManager {
		n.Spec.Role = swarm.NodeRoleWorker
		if _, err := d.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{Version: n.Version, Spec: n.Spec}); err != nil {
			return err
		}
	}
	for end := time.Now().Add(demoteTimeout); ; {
		_, err := d.NodeRemove(ctx, n.ID, client.NodeRemoveOptions{Force: true})
		if err == nil || n.ManagerStatus == nil || time.Now().After(end) {
			return err
		}
		if err := backoff.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}
