package netcmd

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func netFindCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "find ADDRESS",
		Short: "Give this node the new address of a manager",
		Long: `Give this node the current address of one manager of its swarm. The node verifies that manager's
certificate and learns the other addresses from it.

Nodes automatically follow a manager whose address changes. This command is needed only when all
managers change address at once and advertise no DNS names. Choose one manager, and run the command
with its address on the other managers, then on the workers.`,
		Example: `  skep net find 10.20.0.5`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.ShowFromNode(c.Context(), a, cmdutil.With((*skepclient.Client).FindManager, given[0]),
				func(found *skepclient.FoundManager) error {
					a.Infof("found manager %s at %s; `skep status` shows when this node has rejoined", found.NodeID, given[0])
					return nil
				})
		},
	}
}

func netDistanceCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "distance [ROUND-TRIP]",
		Short: "Show or set the election timing for distant managers",
		Long: `Show or set the round-trip time between managers that elections tolerate, up to 500ms. The default, 0,
suits up to 70ms. Above that, managers may hold unnecessary elections, which skep status reports.

The leader then sends a heartbeat every 1.5 round trips, and is replaced after 7 to 13 missed ones. So a
longer distance also means a longer failover. The change takes effect at once.`,
		Example: `  skep net distance 150ms
  skep net distance 0`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var distance time.Duration
			err = deploy.RetryConflict(c.Context(), func() (err error) {
				distance, err = swarmDistance(c.Context(), d, given)
				return err
			})
			if err != nil {
				return err
			}
			tick := nodespec.TickFor(distance)
			if a.JSON {
				return a.PrintJSON(map[string]string{"distance": distance.String(), "heartbeat": tick.String()})
			}
			a.Infof("distance %s: the leader sends a heartbeat every %s, and is replaced after %s to %s of silence", distance, tick, 7*tick, 13*tick)
			return nil
		},
	}
}

// swarmDistance returns the swarm's distance, after setting it if one is given.
func swarmDistance(ctx context.Context, d *client.Client, given []string) (time.Duration, error) {
	s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return 0, err
	}
	spec := s.Swarm.Spec
	if len(given) == 0 {
		return nodespec.ParseDistance(cmp.Or(spec.Labels[nodespec.DistanceLabel], "0"))
	}
	distance, err := nodespec.ParseDistance(given[0])
	if err != nil {
		return 0, err
	}
	spec.Labels = map[string]string{}
	maps.Copy(spec.Labels, s.Swarm.Spec.Labels)
	spec.Labels[nodespec.DistanceLabel] = distance.String()
	if distance == 0 {
		delete(spec.Labels, nodespec.DistanceLabel)
	}
	_, err = d.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: spec})
	return distance, err
}
