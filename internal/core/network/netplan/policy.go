package netplan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
)

// PortRange is an inclusive range of ports of one protocol.
type PortRange struct {
	Protocol uint8
	From, To uint16
}

// Reach is the set of a task's ports that can be reached. The zero value allows nothing.
type Reach struct {
	All   bool
	Ports []PortRange // sorted
}

// None reports whether nothing can be reached.
func (r Reach) None() bool { return !r.All && len(r.Ports) == 0 }

// add adds the ports that a policy allows. An empty list allows all ports.
func (r *Reach) add(ports []*skepv1.AllowedPort) {
	r.All = r.All || len(ports) == 0
	for _, p := range ports {
		to := max(p.GetTo(), p.GetFrom())
		if p.GetProtocol() > 255 || to > 65535 {
			continue
		}
		r.Ports = append(r.Ports, PortRange{Protocol: uint8(p.GetProtocol()), From: uint16(p.GetFrom()), To: uint16(to)})
	}
}

// tidy puts r into canonical form.
func (r *Reach) tidy() {
	if r.All {
		r.Ports = nil
	}
	slices.SortFunc(r.Ports, func(a, b PortRange) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	r.Ports = slices.Compact(r.Ports)
}

// Relation is the traffic allowed between the tasks of a service and a group of peers. Filtering is
// stateless: a packet from a port that the service may reach is treated as a reply.
type Relation struct {
	// In is the service's ports that the peers may reach. Out is the peers' ports that the service may reach.
	In, Out Reach
	// Addresses are the peers' addresses, sorted.
	Addresses []netip.Addr
}

// Guard describes the traffic that the tasks of one service accept in one network.
type Guard struct {
	Network string
	// Service is empty for standalone containers.
	Service string
	// AnySource is the set of ports open to any source in the network.
	AnySource Reach
	// Relations apply to specific peers. No address appears in more than one.
	Relations []Relation
	// RepliesOnly is set for an isolated service in the ingress network. Its tasks may send only to Nodes, the sorted
	// IPv4 addresses of the nodes in that network.
	RepliesOnly bool
	Nodes       []netip.Addr
}

// Closed returns the service of the local container with address a in a network, and reports whether
// the container accepts only traffic that policies allow. In the ingress network that is true of every
// service that has a policy, because it shares the network with other services.
func (s *State) Closed(network string, a netip.Addr) (service string, closed bool) {
	n, known := s.networks[network], false
	if m := s.members[network]; m != nil {
		for _, e := range m.byAddr[a].inOrder() {
			if e.GetNodeId() == s.node.GetId() && (!known || e.GetRoutable()) {
				service, known = e.GetServiceId(), true
			}
		}
	}
	switch {
	case n.GetClosed():
		return service, true
	case !n.GetIngress() || len(s.policies) == 0:
		return service, false
	}
	// A task whose endpoint has not been received yet may have a policy.
	return service, !known || s.policies[service] != nil
}

// guardKey identifies a Guard.
type guardKey struct{ network, service string }

// guard is a Guard with the other services that it refers to.
type guard struct {
	Guard

	others set[string]
}

// forgetGuards invalidates the cached guards that an increment may change.
func (s *State) forgetGuards(u *skepv1.NetworkUpdate) {
	if len(s.guards) == 0 {
		return
	}
	if u.GetNode() != nil || len(u.GetPolicies())+len(u.GetRemovedPolicies())+len(u.GetNetworks())+len(u.GetRemovedNetworks()) > 0 {
		clear(s.guards)
		return
	}
	moved := func(network, service string) {
		maps.DeleteFunc(s.guards, func(k guardKey, g *guard) bool {
			_, about := g.others[service]
			return about && k.network == network
		})
	}
	for _, k := range u.GetRemovedEndpoints() {
		if old := s.endpoint(keyOf(k)); old != nil {
			moved(k.GetNetworkId(), old.GetServiceId())
		}
	}
	for _, e := range u.GetEndpoints() {
		moved(e.GetKey().GetNetworkId(), e.GetServiceId())
		if old := s.endpoint(keyOf(e.GetKey())); old != nil {
			moved(e.GetKey().GetNetworkId(), old.GetServiceId())
		}
	}
}

// Guard returns the Guard of a service in a closed network. It returns the same pointer until the Guard changes.
func (s *State) Guard(network, service string) *Guard {
	k := guardKey{network, service}
	if s.guards[k] == nil {
		s.guards[k] = s.guard(network, service)
	}
	return &s.guards[k].Guard
}

func (s *State) guard(network, service string) *guard {
	g := guard{Guard: Guard{Network: network, Service: service}, others: set[string]{}}
	in := map[string]*Reach{} // by other service
	for _, from := range s.policies[service].GetSources() {
		if from.GetNetworkId() != network {
			continue
		}
		to := &g.AnySource
		if id := from.GetServiceId(); id != "" {
			if in[id] == nil {
				in[id] = &Reach{}
			}
			to = in[id]
		}
		to.add(from.GetPorts())
	}
	if s.networks[network].GetIngress() && len(g.AnySource.Ports) > 0 {
		g.AnySource.Ports = append(g.AnySource.Ports, s.formerTargets(service)...)
		g.others[service] = struct{}{}
	}
	g.AnySource.tidy()
	if s.networks[network].GetIngress() && s.Isolated(service) {
		g.RepliesOnly, g.Nodes = true, s.nodesIn(network)
		g.others[""] = struct{}{}
	}
	relations, at := map[string]*Relation{}, map[netip.Addr]*endpoint{}
	of := map[*endpoint]*Relation{}
	others := set[string]{}
	for id := range in {
		others[id] = struct{}{}
	}
	if !s.networks[network].GetIngress() { // tasks open no connections in the ingress network
		for id := range s.policies {
			others[id] = struct{}{}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		var r Relation
		if in[id] != nil {
			r.In = *in[id]
		}
		if !s.networks[network].GetIngress() {
			r.Out = s.accepts(network, id, service)
		}
		r.In.tidy()
		if r.In.None() && r.Out.None() {
			continue
		}
		g.others[id] = struct{}{}
		key := fmt.Sprint(r.In, r.Out)
		if relations[key] == nil {
			relations[key] = &r
		}
		for e := range s.byService[id] {
			if e.key.Network != network {
				continue
			}
			of[e] = relations[key]
			for _, a := range [...]netip.Addr{e.v4, e.v6} {
				if a.IsValid() && (at[a] == nil || prefer(e, at[a])) {
					at[a] = e
				}
			}
		}
	}
	for a, e := range at {
		of[e].Addresses = append(of[e].Addresses, a)
	}
	for _, key := range slices.Sorted(maps.Keys(relations)) {
		if r := relations[key]; len(r.Addresses) > 0 {
			slices.SortFunc(r.Addresses, netip.Addr.Compare)
			g.Relations = append(g.Relations, *r)
		}
	}
	return &g
}

// formerTargets returns the target ports that tasks of a service still have, although the service has changed them.
func (s *State) formerTargets(service string) (out []PortRange) {
	v := s.services[service]
	for _, p := range slices.Concat(v.GetPorts(), v.GetBoundPorts()) {
		for e := range s.byService[service] {
			if target := e.target(p); target != uint16(p.GetTarget()) {
				out = append(out, PortRange{Protocol: uint8(p.GetProtocol()), From: target, To: target})
			}
		}
	}
	return out
}

// nodesIn returns the sorted IPv4 addresses of the nodes' own endpoints in the ingress network.
func (s *State) nodesIn(ingress string) []netip.Addr {
	var out []netip.Addr
	if m := s.members[ingress]; m != nil {
		for _, e := range m.byTask {
			if e.GetServiceId() == "" && e.v4.IsValid() {
				out = append(out, e.v4)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// Isolated reports whether a service belongs to a team, whose tasks are kept apart from other containers.
func (s *State) Isolated(service string) bool { return s.policies[service].GetIsolated() }

// prefer reports whether e takes precedence over another endpoint that briefly has the same address.
func prefer(e, other *endpoint) bool {
	if e.GetRoutable() != other.GetRoutable() {
		return e.GetRoutable()
	}
	return e.key.Task > other.key.Task
}

// accepts returns the ports that service of opens to service from in a network.
func (s *State) accepts(network, of, from string) Reach {
	var r Reach
	for _, source := range s.policies[of].GetSources() {
		if source.GetNetworkId() == network && (source.GetServiceId() == "" || source.GetServiceId() == from) {
			r.add(source.GetPorts())
		}
	}
	r.tidy()
	return r
}

// End describes the owner of an address in a network, for display to users.
func (s *State) End(network string, a netip.Addr) *skepv1.RefusedEnd {
	out := &skepv1.RefusedEnd{Address: a.String()}
	if m := s.members[network]; m != nil {
		for _, e := range m.byAddr[a].inOrder() {
			out.ServiceId, out.Name = e.GetServiceId(), e.GetName()
		}
	}
	return out
}

// covers reports whether a port can be reached.
func (r Reach) covers(protocol uint8, port uint16) bool {
	return r.All || slices.ContainsFunc(r.Ports, func(p PortRange) bool { return p.Protocol == protocol && p.From <= port && port <= p.To })
}

// Allows reports whether the service's tasks may have a connection with address other. The port is the
// destination port: the task's if otherBegan is true, and the peer's otherwise.
func (g Guard) Allows(other netip.Addr, otherBegan bool, protocol uint8, port uint16) bool {
	if otherBegan && g.AnySource.covers(protocol, port) {
		return true
	}
	for _, r := range g.Relations {
		if _, found := slices.BinarySearchFunc(r.Addresses, other, netip.Addr.Compare); !found {
			continue
		}
		if otherBegan {
			return r.In.covers(protocol, port)
		}
		return r.Out.covers(protocol, port)
	}
	return false
}

// revokes reports whether an increment may deny traffic that was allowed: it changes or removes an
// existing policy, restricts egress, or closes a network.
func (s *State) revokes(inc *skepv1.NetworkUpdate) bool {
	had := func(service string) bool { return s.policies[service] != nil }
	return slices.ContainsFunc(inc.GetRemovedPolicies(), had) ||
		slices.ContainsFunc(inc.GetPolicies(), func(p *skepv1.ServicePolicy) bool {
			return p.GetOutward() != nil || p.GetIsolated() || had(p.GetServiceId())
		}) ||
		slices.ContainsFunc(inc.GetNetworks(), func(n *skepv1.OverlayNetwork) bool {
			was := s.networks[n.GetId()]
			return was != nil && n.GetClosed() && !was.GetClosed()
		})
}

// Egress returns the egress policy of a service's containers. The policy of standalone containers also
// applies to a service that has no policy, or whose policy has not been received yet.
func (s *State) Egress(service string) netpolicy.Egress {
	policy := s.policies[service]
	if policy == nil {
		policy = s.policies[""]
	}
	record := policy.GetOutward()
	allowed, err := netpolicy.ParseDestinations(record.GetAllowed())
	denied, err2 := netpolicy.ParseDestinations(record.GetDenied())
	if err != nil || err2 != nil { // written by a newer version: fail closed
		return netpolicy.Egress{Limited: true}
	}
	return netpolicy.Egress{Limited: record.GetLimited(), Allowed: allowed, Denied: denied}
}

// HasPolicy reports whether the state holds a policy for a service.
func (s *State) HasPolicy(service string) bool { return s.policies[service] != nil }

// Policies reports whether the state holds any policy.
func (s *State) Policies() bool { return len(s.policies) > 0 }
