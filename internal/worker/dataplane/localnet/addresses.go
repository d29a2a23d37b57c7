package localnet

import (
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
)

// requestedSubnets returns the requested IPv4 and IPv6 configuration of a network.
func requestedSubnets(req *network.CreateRequest) (four, six network.IPAMConfig, err error) {
	if req.IPAM == nil {
		return four, six, nil
	}
	for _, c := range req.IPAM.Config {
		into := &four
		if c.Subnet.Addr().Is6() || c.Gateway.Is6() || c.IPRange.Addr().Is6() {
			into = &six
		}
		if into.Subnet.IsValid() || into.Gateway.IsValid() || into.IPRange.IsValid() {
			return four, six, model.Errorf(model.Unimplemented, "network %s: several subnets are not implemented by skep for bridge networks",
				req.Name)
		}
		*into = c
	}
	return four, six, nil
}

// OverlapWarning describes a requested subnet of a bridge network that overlaps one of the host; empty if none does.
func (ns *Networks) OverlapWarning(req network.CreateRequest) string {
	four, _, err := requestedSubnets(&req)
	if err != nil || req.ConfigOnly || usesParent(req.Driver) {
		return ""
	}
	own, _ := kernel.Subnets(ns.cfg.Host) // without them there is no warning
	return alloc.OverlapWarning(req.Name, four.Subnet, "this node", own)
}

// assignSubnets gives a network its subnets and gateways.
func (ns *Networks) assignSubnets(b *bridge, req *network.CreateRequest, defaults Defaults) error {
	four, six, err := requestedSubnets(req)
	if err != nil {
		return err
	}
	taken := []netip.Prefix{defaults.Taken}
	for _, other := range ns.bridges {
		taken = append(taken, other.Subnet)
	}
	if four.Subnet.IsValid() {
		b.Subnet = four.Subnet.Masked()
		if b.Subnet.Bits() > 30 {
			return model.Errorf(model.Invalid, "invalid subnet %s: it must have room for two addresses", four.Subnet)
		}
		if slices.ContainsFunc(taken, b.Subnet.Overlaps) {
			return model.Errorf(model.Denied, "invalid pool request: Pool overlaps with other one on this address space")
		}
	} else {
		free, err := local.FreeNetwork(ns.cfg.Host, defaults.Pools, taken, defaults.Avoid)
		if err != nil {
			return err
		}
		b.Subnet = free.Masked()
	}
	b.Gateway, err = b.gatewayIn(b.Subnet, four.Gateway)
	if err != nil {
		return err
	}
	if r := four.IPRange; r.IsValid() {
		b.Range = r.Masked()
		if !b.Subnet.Contains(b.Range.Addr()) || b.Range.Bits() < b.Subnet.Bits() {
			return model.Errorf(model.Invalid, "invalid network config:\ninvalid ip-range %s: parent subnet %s doesn't contain ip-range",
				r, b.Subnet)
		}
	}
	for name, a := range four.AuxAddress {
		if !b.Subnet.Contains(a) {
			return model.Errorf(model.Invalid,
				"invalid network config:\ninvalid auxiliary address %s: parent subnet %s doesn't contain this address", a, b.Subnet)
		}
		if b.Reserved == nil {
			b.Reserved = map[string]netip.Addr{}
		}
		b.Reserved[name] = a
	}
	if (req.EnableIPv6 == nil || !*req.EnableIPv6) && !six.Subnet.IsValid() {
		return nil
	}
	return ns.assignIPv6Subnet(b, six)
}

// gatewayIn returns the gateway of a subnet: want if it is valid there, or the first address by default. A network
// with a parent interface has no default, since only the user knows its gateway.
func (b *bridge) gatewayIn(subnet netip.Prefix, want netip.Addr) (netip.Addr, error) {
	if !want.IsValid() && b.Parent != "" {
		return want, nil
	}
	if !want.IsValid() {
		return subnet.Addr().Next(), nil
	}
	if !subnet.Contains(want) {
		return want, model.Errorf(model.Invalid, "invalid network config:\ninvalid gateway %s: parent subnet %s doesn't contain this address",
			want, subnet)
	}
	return want, nil
}

// assignIPv6Subnet assigns a network's IPv6 subnet: the requested one, or a unique local prefix derived from its ID.
func (ns *Networks) assignIPv6Subnet(b *bridge, want network.IPAMConfig) error {
	six := &bridgeIPv6{Subnet: want.Subnet.Masked(), Addresses: map[string]netip.Addr{}}
	if !want.Subnet.IsValid() {
		id, err := hex.DecodeString(b.ID[:14])
		if err != nil {
			return fmt.Errorf("derive subnet from id %s: %w", b.ID, err)
		}
		addr := [16]byte{0: 0xfd}
		copy(addr[1:], id)
		six.Subnet = netip.PrefixFrom(netip.AddrFrom16(addr), 64)
	}
	if 128-six.Subnet.Bits() < 32-b.Subnet.Bits() {
		return model.Errorf(model.Invalid, "invalid subnet %s: it must have room for as many addresses as %s", six.Subnet, b.Subnet)
	}
	for _, other := range ns.bridges {
		if other.IPv6 != nil && other.IPv6.Subnet.Overlaps(six.Subnet) {
			return model.Errorf(model.Denied, "invalid pool request: Pool overlaps with other one on this address space")
		}
	}
	var err error
	six.Gateway, err = b.gatewayIn(six.Subnet, want.Gateway)
	b.IPv6 = six
	return err
}

// ipam returns the network's IPAM configuration for the API.
func (b *bridge) ipam() []network.IPAMConfig {
	out := []network.IPAMConfig{{Subnet: b.Subnet, Gateway: b.Gateway, IPRange: b.Range, AuxAddress: maps.Clone(b.Reserved)}}
	if b.IPv6 != nil {
		out = append(out, network.IPAMConfig{Subnet: b.IPv6.Subnet, Gateway: b.IPv6.Gateway})
	}
	return out
}

// allocate gives a container free addresses, or those asked for.
func (b *bridge) allocate(id string, wanted []netip.Addr) error {
	var want4, want6 netip.Addr
	for _, a := range wanted {
		if a.Is4() {
			want4 = a
		} else {
			want6 = a
		}
	}
	used := map[netip.Addr]bool{b.Gateway: true, b.Subnet.Addr(): true, local.Broadcast(b.Subnet): true}
	for _, a := range b.Addresses {
		used[a] = true
	}
	reserved := maps.Clone(used)
	for _, a := range b.Reserved {
		reserved[a] = true
	}
	addr, err := b.checkRequested(want4, b.Subnet, used)
	if err != nil {
		return err
	}
	if !addr.IsValid() {
		from := b.Subnet
		if b.Range.IsValid() {
			from = b.Range
		}
		var ok bool
		addr, ok = local.NextFree(from, b.Last, reserved)
		if !ok {
			return model.Errorf(model.Exhausted, "no address is free in network %s (%s): make one with a larger --subnet", b.Name, from)
		}
		b.Last = addr
	}
	if err := b.allocateIPv6(id, addr, want6); err != nil {
		return err
	}
	b.Addresses[id] = addr
	return nil
}

// checkRequested validates a requested address and returns it; zero if none was requested.
func (b *bridge) checkRequested(a netip.Addr, subnet netip.Prefix, used map[netip.Addr]bool) (netip.Addr, error) {
	switch {
	case !a.IsValid():
	case !subnet.Contains(a):
		return a, model.Errorf(model.Invalid,
			"invalid config for network %s: invalid endpoint settings: no configured subnet contains IP address %s", b.Name, a)
	case used[a]:
		return a, model.Errorf(model.Denied, "Address already in use: %s in network %s", a, b.Name)
	}
	return a, nil
}

// allocateIPv6 gives a container its IPv6 address, if the network has any: the one with the same number in its
// subnet as the IPv4 address has, or the next that is free.
func (b *bridge) allocateIPv6(id string, four, want netip.Addr) error {
	six := b.IPv6
	if six == nil {
		if want.IsValid() {
			return model.Errorf(model.Invalid,
				"invalid config for network %s: invalid endpoint settings: no configured subnet contains IP address %s", b.Name, want)
		}
		return nil
	}
	used := map[netip.Addr]bool{six.Gateway: true, six.Subnet.Addr(): true}
	for _, a := range six.Addresses {
		used[a] = true
	}
	addr, err := b.checkRequested(want, six.Subnet, used)
	if err != nil {
		return err
	}
	if !addr.IsValid() {
		host, base, out := four.As4(), b.Subnet.Addr().As4(), six.Subnet.Addr().As16()
		for i := range host {
			out[12+i] |= host[i] &^ base[i]
		}
		for addr = netip.AddrFrom16(out); used[addr]; addr = addr.Next() {
			if !six.Subnet.Contains(addr) {
				return model.Errorf(model.Exhausted, "no address is free in network %s (%s): make one with a larger --subnet", b.Name, six.Subnet)
			}
		}
	}
	six.Addresses[id] = addr
	return nil
}

// free releases a container's addresses.
func (b *bridge) free(id string) {
	delete(b.Addresses, id)
	if b.IPv6 != nil {
		delete(b.IPv6.Addresses, id)
	}
}
