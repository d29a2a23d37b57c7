package deploy

import (
	"context"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// Drain begins to drain a node in a mode of nodespec.DrainLabel. It does not wait for the node's tasks to move.
func Drain(ctx context.Context, d *client.Client, nodeID, mode string) error {
	return RetryConflict(ctx, func() error {
		node, err := d.NodeInspect(ctx, nodeID, client.NodeInspectOptions{})
		if err != nil {
			return err
		}
		spec := node.Node.Spec
		if spec.Labels == nil {
			spec.Labels = map[string]string{}
		}
		spec.Availability, spec.Labels[nodespec.DrainLabel] = swarm.NodeAvailabilityDrain, mode
		_, err = d.NodeUpdate(ctx, nodeID, client.NodeUpdateOptions{Version: node.Node.Version, Spec: spec})
		return err
	})
}
