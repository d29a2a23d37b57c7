package cmdutil

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// AwaitReady waits until the given number of nodes are ready.
func AwaitReady(ctx context.Context, c *client.Client, want int) error {
	for {
		nodes, err := c.NodeList(ctx, client.NodeListOptions{})
		ready := 0
		for _, n := range nodes.Items {
			if n.Status.State == swarm.NodeStateReady {
				ready++
			}
		}
		if err == nil && ready >= want {
			return nil
		}
		select {
		case <-ctx.Done():
			if err == nil {
				err = ctx.Err()
			}
			return fmt.Errorf("wait for nodes: %d of %d are ready: %w", ready, want, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// SwarmSpec is the specification of a new swarm.
func SwarmSpec(encrypt bool) (spec swarm.Spec) {
	if encrypt {
		spec.Labels = map[string]string{netspec.EncryptLabel: netspec.EncryptAll}
	}
	return spec
}
