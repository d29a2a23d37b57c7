package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// ports returns a service's published ports, and their bind addresses as label entries.
func (s *Stack) ports(at string, c types.ServiceConfig) (ports []swarm.PortConfig, addresses []string, err error) {
	if c.NetworkMode == "host" && len(c.Ports) > 0 {
		s.Notes = append(s.Notes, at+".ports: no effect: the service is in the network of its node, where all its ports are open")
		return nil, nil, nil
	}
	if c.NetworkMode == "none" && len(c.Ports) > 0 {
		s.Notes = append(s.Notes, at+".ports: no effect: the service has no network")
		return nil, nil, nil
	}
	bound, open, forIPv6 := map[string][]string{}, map[string]bool{}, map[string]bool{} // by published port
	targets := map[string]uint32{}
	for i, p := range c.Ports {
		here := fmt.Sprintf("%s.ports[%d]", at, i)
		port, err := s.port(here, p)
		if err != nil {
			return nil, nil, err
		}
		key := strings.TrimSuffix(fmt.Sprintf("%d/%s", port.PublishedPort, port.Protocol), "/tcp")
		if other, known := targets[key]; known && other != port.TargetPort && port.PublishedPort != 0 {
			return nil, nil, fmt.Errorf("%s: port %d already maps to %d, and cannot map to two targets, "+
				"even at different addresses: choose another one", here, port.PublishedPort, other)
		}
		targets[key] = port.TargetPort
		ports = append(ports, port)
		address, err := netip.ParseAddr(cmp.Or(strings.Trim(p.HostIP, "[]"), "0.0.0.0"))
		if address.Unmap().Is6() && !address.IsLoopback() && port.PublishedPort != 0 {
			forIPv6[key] = true
		}
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("%s.host_ip: %q is not an IP address: write an address of a node, or leave it out", here, p.HostIP)
		case address.IsUnspecified():
			open[key] = true
		case port.PublishedPort == 0:
			return nil, nil, fmt.Errorf("%s: a port that is bound to an address needs a published port: write %s:%d:%[3]d", here, p.HostIP, p.Target)
		default:
			bound[key] = append(bound[key], key+"="+address.String())
		}
	}
	for _, key := range slices.Sorted(maps.Keys(bound)) {
		if !open[key] {
			addresses = append(addresses, bound[key]...)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(forIPv6)) {
		if open[key] { // the entry restricts nothing, but lets the swarm check that it can serve IPv6 clients
			addresses = append(addresses, key+"=::")
		}
	}
	slices.SortFunc(ports, swarm.PortConfig.Compare)
	// A port bound to several addresses is a single swarm port.
	return slices.CompactFunc(ports, func(a, b swarm.PortConfig) bool { return a == b && a.PublishedPort != 0 }), addresses, nil
}

func (s *Stack) port(at string, p types.ServicePortConfig) (swarm.PortConfig, error) {
	out := swarm.PortConfig{
		Name: p.Name, TargetPort: p.Target,
		Protocol:    cmp.Or(network.IPProtocol(strings.ToLower(p.Protocol)), network.TCP),
		PublishMode: cmp.Or(swarm.PortConfigPublishMode(p.Mode), swarm.PortConfigPublishModeIngress),
	}
	if out.PublishMode != swarm.PortConfigPublishModeIngress && out.PublishMode != swarm.PortConfigPublishModeHost {
		return out, fmt.Errorf("%s.mode: %q must be ingress or host", at, p.Mode)
	}
	if !slices.Contains([]network.IPProtocol{network.TCP, network.UDP, network.SCTP}, out.Protocol) {
		return out, fmt.Errorf("%s.protocol: %q must be tcp, udp or sctp", at, p.Protocol)
	}
	first, _, isRange := strings.Cut(p.Published, "-")
	published, err := strconv.ParseUint(cmp.Or(first, "0"), 10, 16)
	if err != nil {
		return out, fmt.Errorf("%s.published: %q must be a port from 1 to 65535", at, p.Published)
	}
	if isRange {
		s.Notes = append(s.Notes, fmt.Sprintf("%s.published: of the range %s, port %d is published: all tasks share it", at,
			p.Published, published))
	}
	out.PublishedPort = uint32(published)
	return out, nil
}

// bindPorts adds the bind addresses of ports to those in a service's labels.
func bindPorts(labels map[string]string, addresses []string) {
	if len(addresses) == 0 {
		return
	}
	var all []string
	seen := map[string]bool{"": true}
	for entry := range strings.SplitSeq(labels[netspec.PublishAddressLabel]+","+strings.Join(addresses, ","), ",") {
		entry = trimmed(entry)
		if !seen[entry] {
			all, seen[entry] = append(all, entry), true
		}
	}
	labels[netspec.PublishAddressLabel] = strings.Join(all, ",")
}

// endpointOf returns an endpoint even for a service that specifies none, as Docker's client does: tools such as
// Traefik read its mode.
func endpointOf(at string, d *types.DeployConfig, ports []swarm.PortConfig) (*swarm.EndpointSpec, error) {
	mode := cmp.Or(swarm.ResolutionMode(d.EndpointMode), swarm.ResolutionModeVIP)
	if mode != swarm.ResolutionModeVIP && mode != swarm.ResolutionModeDNSRR {
		return nil, fmt.Errorf("%s.deploy.endpoint_mode: %q must be vip or dnsrr", at, d.EndpointMode)
	}
	return &swarm.EndpointSpec{Mode: mode, Ports: ports}, nil
}
