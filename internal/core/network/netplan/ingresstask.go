package netplan

import (
	"net/netip"
	"slices"
)

// IngressTask describes a local task in the ingress network, given its name and its IPv4 address there. It returns the
// task's IPv6 address, zero without one, and the UDP ports at which the routing mesh may reach it, in no order.
func (s *State) IngressTask(name string, a netip.Addr) (six netip.Prefix, udpPorts []uint16) {
	const udp = 17
	m := s.members[s.Ingress().GetId()]
	if m == nil {
		return six, nil
	}
	for _, e := range m.byAddr[a] {
		if e.GetName() != name || !e.v6.IsValid() { // an ended task may briefly have the same address
			continue
		}
		for _, text := range e.GetAddresses() {
			if p, err := netip.ParsePrefix(text); err == nil && p.Addr() == e.v6 {
				six = p
			}
		}
		v := s.services[e.GetServiceId()]
		for _, p := range slices.Concat(e.GetPorts(), v.GetPorts(), v.GetBoundPorts()) {
			if p.GetProtocol() == udp && isPort(p) {
				udpPorts = append(udpPorts, uint16(p.GetTarget()))
			}
		}
	}
	return six, udpPorts
}
