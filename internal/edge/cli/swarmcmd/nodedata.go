package swarmcmd

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// printNodeData lists the recorded data on a node, and what removing the node does to the replicas that use it.
func printNodeData(ctx context.Context, a *cmdutil.App, d *client.Client, n swarm.Node) error {
	records, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).ListVolumes, ""))
	if err != nil {
		return err
	}
	all := records.GetCopies()
	copies := slices.DeleteFunc(slices.Clone(all), func(c *skepv1.ListedCopy) bool { return c.GetNodeId() != n.ID || c.GetLost() })
	if len(copies) == 0 {
		a.Infof("The swarm knows of no volume on node %s.", n.Description.Hostname)
		return nil
	}
	a.Infof("Node %s has this data:", n.Description.Hostname)
	var waiting, empty []string
	for _, c := range copies {
		usedBy := cmp.Or(strings.Join(volumes.ConsumerNames(c), ", "), "no replica")
		a.Infof("  %s (%s), used by %s", cmp.Or(c.GetVolume(), "bind mounts"), strings.ToLower(c.GetRole().String()), usedBy)
		for _, u := range c.GetConsumers() {
			switch {
			case u.GetFormer():
			case u.GetWaitsAfterNodeRemoval():
				waiting = append(waiting, volumes.SlotName(u))
			default:
				empty = append(empty, volumes.SlotName(u))
			}
		}
	}
	// A replica waits if any of its volumes keeps it waiting.
	empty = slices.DeleteFunc(empty, func(slot string) bool { return slices.Contains(waiting, slot) })
	for _, c := range all {
		isOfNode := func(o *skepv1.ListedCopy) bool { return o.GetVolume() == c.GetVolume() && len(o.GetConsumers()) > 0 }
		switch {
		case c.GetRole() != skepv1.ListedCopy_STANDBY:
		case c.GetNodeId() == n.ID && isLastCopy(c, all):
			a.Infof("Its standby is the last reachable copy of %s, which the swarm cannot use once the node is removed.", c.GetVolume())
		case c.GetKeptId() == "" && slices.ContainsFunc(copies, isOfNode):
			a.Infof("Node %s has a standby copy of %s: `skep volume failover %[2]s` ends the wait with the least loss.",
				c.GetHostname(), c.GetVolume())
		}
	}
	if len(waiting) > 0 {
		a.Infof("These keep waiting, until `skep volume restore` or `skep volume release`: %s.", joinSet(waiting))
	}
	if len(empty) > 0 {
		a.Infof("These will start empty on another node: %s.", joinSet(empty))
	}
	return nil
}

// isLastCopy reports whether a standby is kept, or the copy that tasks use instead is out of reach.
func isLastCopy(standby *skepv1.ListedCopy, all []*skepv1.ListedCopy) bool {
	return standby.GetKeptId() != "" || slices.ContainsFunc(all, func(c *skepv1.ListedCopy) bool {
		isUnreachable := c.GetLost() || c.GetNodeDown() || c.GetNodeRemoved()
		return c.GetVolume() == standby.GetVolume() && len(c.GetConsumers()) > 0 && isUnreachable
	})
}

func joinSet(names []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")
}
