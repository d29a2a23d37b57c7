package dockerapi

import (
	"math"
	"net/netip"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/api"
)

// networkStatus counts the addresses of a network's subnets. Only managers know those of a swarm network.
func (a *API) networkStatus(n *network.Inspect) *network.Status {
	var used []netip.Addr
	for _, c := range n.Containers {
		used = append(used, c.IPv4Address.Addr(), c.IPv6Address.Addr())
	}
	if n.Scope == "swarm" {
		assigned, known := a.assignedAddresses(n.ID)
		if !known {
			return nil
		}
		used = append(used, assigned...)
	}
	status := &network.Status{IPAM: network.IPAMStatus{Subnets: network.SubnetStatuses{}}}
	for _, c := range n.IPAM.Config {
		if c.Subnet.IsValid() {
			status.IPAM.Subnets[c.Subnet] = subnetStatus(c, used)
		}
	}
	return status
}

// assignedAddresses returns the addresses that tasks, services and nodes have in a network of the swarm.
func (a *API) assignedAddresses(id string) (out []netip.Addr, known bool) {
	cursor, err := a.manager.Follow()
	if err != nil {
		return nil, false
	}
	add := func(networkID string, addresses ...string) {
		for _, text := range addresses {
			if networkID != id {
				return
			}
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, p.Addr())
			}
		}
	}
	attached := func(list []*api.NetworkAttachment) {
		for _, one := range list {
			add(one.GetNetwork().GetId(), one.GetAddresses()...)
		}
	}
	state := cursor.Snapshot()
	for t := range state.Tasks() {
		if t.GetStatus().GetState() <= api.TaskState_RUNNING {
			attached(t.GetNetworks())
		}
	}
	for n := range state.Nodes() {
		attached(n.GetAttachments())
	}
	for s := range state.Services() {
		for _, vip := range s.GetEndpoint().GetVirtualIps() {
			add(vip.GetNetworkId(), vip.GetAddr())
		}
	}
	return out, true
}

// subnetStatus counts as Docker does: the subnet's own address, its gateway and its broadcast address are in use too.
func subnetStatus(c network.IPAMConfig, addresses []netip.Addr) network.SubnetStatus {
	used := map[netip.Addr]bool{c.Subnet.Masked().Addr(): true, c.Gateway: true}
	if c.Subnet.Addr().Is4() {
		broadcast := c.Subnet.Addr().As4()
		for bit := c.Subnet.Bits(); bit < 32; bit++ {
			broadcast[bit/8] |= 0x80 >> (bit % 8)
		}
		used[netip.AddrFrom4(broadcast)] = true
	}
	for _, addr := range c.AuxAddress {
		used[addr] = true
	}
	for _, addr := range addresses {
		used[addr] = true
	}
	dynamic := c.Subnet
	if c.IPRange.IsValid() {
		dynamic = c.IPRange
	}
	status := network.SubnetStatus{DynamicIPsAvailable: math.MaxUint64}
	free := dynamic.Addr().BitLen() - dynamic.Bits()
	if free < 64 {
		status.DynamicIPsAvailable = 1 << free
	}
	for addr := range used {
		if c.Subnet.Contains(addr) {
			status.IPsInUse++
		}
		if free < 64 && dynamic.Contains(addr) {
			status.DynamicIPsAvailable--
		}
	}
	return status
}
