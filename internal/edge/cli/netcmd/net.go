// Package netcmd implements `skep net`: network checks, network policies, host firewalls, encryption and the
// addresses of managers. The commands keep no state between runs.
package netcmd

import (
	"context"
	"maps"
	"strconv"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// Command returns `skep net`.
func Command(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "net",
		Short: "Check and repair the networks of the swarm",
		Long: `Check and repair the swarm's networks when containers cannot reach each other or a published port
does not respond. To create and remove networks, use docker network.`,
		Example: `  skep net check
  skep net allow
  skep net policy`,
		Args: cmdutil.Args(0, 0),
	}
	c.AddCommand(netCheckCommand(a), netAllowCommand(a), netPolicyCommand(a), encryptCommand(a), rotateKeysCommand(a))
	c.AddCommand(enableIPv6Command(a), netFindCommand(a), netDistanceCommand(a))
	return c
}

func rotateKeysCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-keys",
		Short: "Rotate the keys of all encrypted networks now",
		Long: `Rotate the keys of all encrypted networks now. The leader does this automatically every 12 hours and
when a node is removed. Use this command if the keys may have been compromised.

No packets are lost. A rotation waits up to two minutes for all running nodes to use the keys from
the previous rotation.`,
		Example: `  skep net rotate-keys`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var count uint64
			err = deploy.RetryConflict(c.Context(), func() (err error) {
				count, err = requestKeyRotation(c.Context(), d)
				return err
			})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]uint64{"rotation": count})
			}
			a.Infof("the swarm is changing the keys of its encrypted networks (rotation %d)", count)
			return nil
		},
	}
}

// requestKeyRotation requests a key rotation and returns the number of manual rotations requested so far.
func requestKeyRotation(ctx context.Context, d *client.Client) (count uint64, err error) {
	s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return 0, err
	}
	spec := s.Swarm.Spec
	count, err = strconv.ParseUint(spec.Labels[netspec.RotateLabel], 10, 64)
	if err != nil {
		count = 0 // the first rotation, or an invalid value, which is replaced
	}
	count++
	labels := maps.Clone(spec.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[netspec.RotateLabel] = strconv.FormatUint(count, 10)
	spec.Labels = labels
	_, err = d.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: spec})
	return count, err
}
