package node

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// portYielder is implemented by a Config.Networks whose routing mesh and tasks hold published ports.
type portYielder interface {
	// YieldPort releases a published TCP port while bind runs. If bind takes it, it stays unpublished on this node.
	YieldPort(port uint16, bind func())
	// ReclaimPort unpublishes a TCP port that a task of this node publishes in host mode.
	ReclaimPort(port uint16) error
}

// listenReserved binds one of the swarm's own addresses. Unlike listen, it also takes the port from a task that
// publishes it in host mode, which is possible if the service was created before the port was reserved.
func (c *Config) listenReserved(ctx context.Context, addr string) (net.Listener, error) {
	if networks, ok := c.Networks.(portYielder); ok {
		if err := networks.ReclaimPort(address.Port(addr)); err != nil {
			return nil, err
		}
	}
	return c.listen(ctx, c.Network, addr)
}

// listen binds a TCP address of the daemon. It takes precedence over a published port with the same number, which the
// routing mesh restores before the daemon listens.
func (c *Config) listen(ctx context.Context, network wire.Network, addr string) (l net.Listener, err error) {
	bind := func() { l, err = wire.Listen(ctx, network, addr) }
	if mesh, ok := c.Networks.(portYielder); ok {
		mesh.YieldPort(address.Port(addr), bind)
	} else {
		bind()
	}
	return l, err
}

// setManagerPort passes the cluster management port to the data plane, which may open it in other firewalls.
func (c *Config) setManagerPort(port uint16) {
	if networks, ok := c.Networks.(interface{ SetManagerPort(port uint16) }); ok {
		networks.SetManagerPort(port)
	}
}

// announcePorts lists the ports of some addresses in an engine label, except the default one for cluster management.
func announcePorts(labels map[string]string, key string, addrs ...string) {
	var list []string
	for _, addr := range addrs {
		if number := address.Port(addr); number != 0 && number != ports.Manager {
			list = append(list, strconv.Itoa(int(number)))
		}
	}
	if len(list) > 0 {
		labels[key] = strings.Join(slices.Compact(list), ",")
	}
}

// releaseNetworks removes the networks and published ports of a swarm that the node has left.
func releaseNetworks(ctx context.Context, cfg *Config) error {
	if cfg.Networks == nil {
		return nil
	}
	cfg.setManagerPort(0)
	if err := cfg.Networks.Apply(ctx, &skepv1.NetworkUpdate{Complete: true, Node: new(skepv1.LocalNode)}); err != nil {
		return fmt.Errorf("the node has left the swarm, but not all of its networks and published ports were removed: %w", err)
	}
	return nil
}
