package netplan

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// Published is one port of the routing mesh. The ports of a service share their lists of backends.
type Published struct {
	Protocol  uint8
	Published uint16
	Target    uint16
	// First and Last bound the range that the port belongs to: consecutive ports of a service that differ only in their
	// numbers, and whose targets are consecutive too. A Plan has all ports of a range, or none.
	First, Last uint16
	// Addrs are the node's addresses at which the port is published; nil for all.
	Addrs []netip.Addr
	// Backends are sorted addresses in the ingress network, Backends6 those of IPv6.
	Backends, Backends6 []netip.Addr
	// Targets has the backends whose port is not Target, because an update that changes it has not replaced them yet.
	Targets map[netip.Addr]uint16
	// Gone is set in a Plan when the port is no longer published.
	Gone bool
}

func (p Published) equal(o Published) bool {
	return p.Target == o.Target && p.First == o.First && p.Last == o.Last && maps.Equal(p.Targets, o.Targets) &&
		slices.Equal(p.Addrs, o.Addrs) && slices.Equal(p.Backends, o.Backends) && slices.Equal(p.Backends6, o.Backends6)
}

// follows reports whether p continues the range of an earlier port of its service.
func (p Published) follows(o Published) bool {
	next := func(n, before uint16) bool { return int(n) == int(before)+1 }
	return p.Protocol == o.Protocol && next(p.Published, o.Published) && next(p.Target, o.Target) && slices.Equal(p.Addrs, o.Addrs) &&
		maps.EqualFunc(p.Targets, o.Targets, next)
}

func comparePublished(a, b Published) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Published, b.Published))
}

// portKey identifies a published port.
type portKey struct {
	protocol  uint8
	published uint16
}

func portKeyOf(p *skepv1.MeshPort) portKey {
	return portKey{uint8(p.GetProtocol()), uint16(p.GetPublished())}
}

// Mesh returns all published ports, sorted by protocol and port.
func (s *State) Mesh() []Published {
	return slices.SortedFunc(maps.Values(s.portsOf(maps.Keys(s.services))), comparePublished)
}

// portsOf returns the published ports of some services. A port that several have belongs to the first by ID.
func (s *State) portsOf(services iter.Seq[string]) map[portKey]Published {
	ingress := s.Ingress()
	if ingress == nil {
		return nil
	}
	out := map[portKey]Published{}
	for _, id := range slices.Sorted(services) {
		for _, p := range s.published(ingress.GetId(), s.services[id]) {
			k := portKey{p.Protocol, p.Published}
			if _, taken := out[k]; !taken {
				out[k] = p
			}
		}
	}
	return out
}

// published returns the ports of a service, which may be nil, in order.
func (s *State) published(ingress string, v *skepv1.BalancedService) []Published {
	ports := slices.Concat(v.GetPorts(), v.GetBoundPorts())
	if len(ports) == 0 {
		return nil
	}
	backends, backends6 := s.routable(ingress, v.GetId(), netip.IPv4Unspecified()), s.routable(ingress, v.GetId(), netip.IPv6Unspecified())
	var tasks []*endpoint
	for e := range s.byService[v.GetId()] {
		if e.key.Network == ingress && e.GetRoutable() {
			tasks = append(tasks, e)
		}
	}
	out := make([]Published, 0, len(ports))
	for i, p := range ports {
		var addrs []netip.Addr
		for _, text := range p.GetAddresses() {
			if a := prefixAddr(text); a.IsValid() {
				addrs = append(addrs, a)
			}
		}
		if bound := i >= len(v.GetPorts()); !isPort(p) || bound && addrs == nil {
			continue
		}
		out = append(out, Published{
			Protocol: uint8(p.GetProtocol()), Published: uint16(p.GetPublished()), Target: uint16(p.GetTarget()), Addrs: addrs,
			Backends: backends, Backends6: backends6, Targets: otherTargets(tasks, p),
		})
	}
	slices.SortStableFunc(out, comparePublished)
	markRanges(out)
	return out
}

// markRanges sets First and Last in the sorted ports of a service.
func markRanges(ports []Published) {
	for len(ports) > 0 {
		n := 1
		for n < len(ports) && ports[n].follows(ports[n-1]) {
			n++
		}
		for i := range n {
			ports[i].First, ports[i].Last = ports[0].Published, ports[n-1].Published
		}
		ports = ports[n:]
	}
}

// otherTargets returns Published.Targets for a port and the routable tasks of its service.
func otherTargets(tasks []*endpoint, p *skepv1.MeshPort) (out map[netip.Addr]uint16) {
	for _, e := range tasks {
		target := e.target(p)
		if target == uint16(p.GetTarget()) {
			continue
		}
		if out == nil {
			out = map[netip.Addr]uint16{}
		}
		out[e.v4], out[e.v6] = target, target
		delete(out, netip.Addr{})
	}
	return out
}

// readTargets indexes the ports of a task. It returns nil without any.
func readTargets(ports []*skepv1.MeshPort) map[portKey]uint16 {
	if len(ports) == 0 {
		return nil
	}
	out := make(map[portKey]uint16, len(ports))
	for _, p := range slices.Backward(ports) { // the first of duplicates counts
		if isPort(p) {
			out[portKeyOf(p)] = uint16(p.GetTarget())
		}
	}
	return out
}

// target returns the port at which a task receives what its service publishes as p.
func (e *endpoint) target(p *skepv1.MeshPort) uint16 {
	if target, known := e.targets[portKeyOf(p)]; known {
		return target
	}
	return uint16(p.GetTarget())
}

// isPort reports whether p has valid port and protocol numbers.
func isPort(p *skepv1.MeshPort) bool {
	return p.GetPublished() != 0 && p.GetPublished() <= 65535 && p.GetTarget() <= 65535 && p.GetProtocol() <= 255
}
