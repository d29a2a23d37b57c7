package netplan

import (
	"maps"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// Balance is a service VIP in one network, with its backends.
type Balance struct {
	Network string
	VIP     netip.Addr
	// Backends are sorted. Without any, connections are refused.
	Backends []netip.Addr
	// Gone is set in a Plan when the VIP was removed.
	Gone bool
}

// Balances returns all VIPs of a network, sorted by address.
func (s *State) Balances(network string) []Balance {
	found := map[netip.Addr]Balance{}
	for _, v := range s.services {
		for _, vip := range vips(v, network) {
			if b := s.balance(network, vip, v.GetId()); found[vip].Backends == nil {
				found[vip] = b
			}
		}
	}
	out := slices.Collect(maps.Values(found))
	slices.SortFunc(out, func(a, b Balance) int { return a.VIP.Compare(b.VIP) })
	return out
}

// OrSelf returns b as seen by a task of service whose addresses in b's network are own. While the service has no
// routable task, its VIP routes to the task itself, so that a health check can call it. Routable tasks take
// precedence, because a starting task may use the VIP to join them.
func (s *State) OrSelf(b Balance, service string, own ...netip.Addr) Balance {
	if b.Gone || len(b.Backends) > 0 || !slices.Contains(vips(s.services[service], b.Network), b.VIP) {
		return b
	}
	for _, a := range own {
		if a.BitLen() == b.VIP.BitLen() {
			b.Backends = []netip.Addr{a}
		}
	}
	return b
}

// vips returns a service's VIPs in a network.
func vips(v *skepv1.BalancedService, network string) []netip.Addr {
	if !v.GetVirtual() {
		return nil
	}
	var out []netip.Addr
	for _, vip := range v.GetVips() {
		if a := prefixAddr(vip.GetAddr()); a.IsValid() && vip.GetNetworkId() == network {
			out = append(out, a)
		}
	}
	return out
}

func (s *State) balance(network string, vip netip.Addr, service string) Balance {
	return Balance{Network: network, VIP: vip, Backends: s.routable(network, service, vip)}
}

// routable returns the addresses of a service's tasks in a network that may receive new
// connections. Only addresses of the same family as like are returned.
func (s *State) routable(network, service string, like netip.Addr) []netip.Addr {
	var out []netip.Addr
	for e := range s.byService[service] {
		if a := e.addr(like); e.key.Network == network && e.GetRoutable() && a.IsValid() {
			out = append(out, a)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// Keeper is the ingress network address of a task for which the entry node preserves the
// source addresses of clients.
type Keeper struct {
	Addr netip.Addr
	// Gone is set in a Plan when source addresses are no longer preserved for Addr.
	Gone bool
}

// Keepers returns the addresses of all Keepers, sorted.
func (s *State) Keepers() []netip.Addr {
	m := s.members[s.Ingress().GetId()]
	if m == nil {
		return nil
	}
	var out []netip.Addr
	for a := range m.byAddr {
		if s.keeper(a) {
			out = append(out, a)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// keeper reports whether an address in the ingress network is a Keeper: its service preserves
// source addresses, and every task that has the address is on a node that can reply to such clients.
func (s *State) keeper(a netip.Addr) bool {
	ingress := s.Ingress()
	m := s.members[ingress.GetId()]
	if m == nil || len(m.byAddr[a]) == 0 {
		return false
	}
	for _, e := range m.byAddr[a] {
		v := s.services[e.GetServiceId()]
		source := v.GetMeshSource()
		if source == skepv1.MeshSource_MESH_SOURCE_UNSPECIFIED {
			source = ingress.GetMeshSource()
		}
		if v == nil || !e.GetKeepsSource() || source == skepv1.MeshSource_MESH_SOURCE_MASQUERADE {
			return false
		}
	}
	return true
}
