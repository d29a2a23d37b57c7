package takeover

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// ClosedToIPv6 reports whether IPv6 clients can reach one of a Skep swarm's nodes, but not its published ports.
func ClosedToIPv6(nodes []swarm.Node, networks []network.Summary) bool {
	reachable := slices.ContainsFunc(nodes, func(n swarm.Node) bool { return n.Description.Engine.Labels[netspec.IPv6HostLabel] == "true" })
	return reachable && !slices.ContainsFunc(networks, func(n network.Summary) bool { return n.Ingress && n.EnableIPv6 })
}

// IPv6Advice says that ports, such as "80/tcp", stop serving IPv6 clients, and how to prevent that.
func IPv6Advice(ports []string) string {
	noun := "port"
	if len(ports) > 1 {
		noun = "ports"
	}
	return fmt.Sprintf("%s %s would stop serving IPv6 clients: run `%s` first, and have the server listen on [::]",
		noun, phrase.Few(ports), netspec.EnableIPv6Command)
}

// ipv6 notes the ports in host mode, which Docker also opens at IPv6 addresses. Its routing mesh serves only IPv4.
func (t *translation) ipv6(spec *swarm.ServiceSpec) {
	if spec.EndpointSpec == nil || !ClosedToIPv6(t.m.to.nodes, t.m.to.networks) {
		return
	}
	var ports []string
	for _, p := range spec.EndpointSpec.Ports {
		if p.PublishMode == swarm.PortConfigPublishModeHost {
			ports = append(ports, fmt.Sprintf("%d/%s", cmp.Or(p.PublishedPort, p.TargetPort), cmp.Or(p.Protocol, network.TCP)))
		}
	}
	if len(ports) > 0 {
		t.note("%s", IPv6Advice(ports))
	}
}
