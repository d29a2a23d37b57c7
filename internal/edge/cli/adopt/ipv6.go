package adopt

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/takeover"
)

// planIPv6 names the ports that Docker serves over IPv6, if Skep would not.
func (a *Adoption) planIPv6(ctx context.Context) error {
	nodes, err := a.node.API.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return fmt.Errorf("list Skep's nodes: %w", err)
	}
	networks, err := a.node.API.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return fmt.Errorf("list Skep's networks: %w", err)
	}
	here := slices.DeleteFunc(nodes.Items, func(n swarm.Node) bool { return n.ID != a.node.Info.Swarm.NodeID })
	if !takeover.ClosedToIPv6(here, networks.Items) {
		return nil
	}
	for _, p := range a.projects {
		for _, s := range p.adopted() {
			if ports := ipv6Ports(p.services[s.Key]); len(ports) > 0 {
				a.add(takeover.Yours, "service", s.Key, "%s", takeover.IPv6Advice(ports))
			}
		}
	}
	return nil
}

// ipv6Ports returns the sorted host ports at which containers accept IPv6 clients from other hosts.
func ipv6Ports(containers []*dockerContainer) (ports []string) {
	for _, c := range containers {
		if c.NetworkSettings == nil {
			continue
		}
		for port, bindings := range c.NetworkSettings.Ports {
			for _, b := range bindings {
				if b.HostIP.Is6() && !b.HostIP.IsLoopback() {
					ports = append(ports, b.HostPort+"/"+string(port.Proto()))
				}
			}
		}
	}
	slices.SortFunc(ports, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	return slices.Compact(ports)
}
