package dataplane

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// maxSubnets bounds how many subnets a node reports: managers store them.
const maxSubnets = 64

// updateAddressesLabel updates the value of netspec.AddressesLabel. Callers hold mu.
func (d *Dataplane) updateAddressesLabel() {
	all, err := kernel.Dump(func() ([]netlink.Addr, error) { return d.host.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return // the next check tries again
	}
	var texts []string
	for _, a := range all {
		if !a.IP.IsLoopback() && len(all) <= maxSubnets {
			texts = append(texts, a.IP.String())
		}
	}
	slices.Sort(texts)
	if label := strings.Join(slices.Compact(texts), ","); label != d.addresses {
		d.addresses = label
		wake(d.labelsChanged)
	}
}

// updateSubnetsLabel updates the values of netspec.SubnetsLabel and the other labels about addresses. Callers hold mu.
func (d *Dataplane) updateSubnetsLabel() {
	d.updateAddressesLabel()
	d.updateIPv6Labels()
	all, err := kernel.Subnets(d.host)
	if err != nil {
		return // the next check tries again
	}
	var kept []netip.Prefix
	for _, p := range all {
		// A route within a subnet that is listed adds nothing, and some come and go with containers.
		covered := slices.ContainsFunc(kept, func(k netip.Prefix) bool { return k.Bits() >= 16 && k.Bits() <= p.Bits() && k.Contains(p.Addr()) })
		if !covered && len(kept) < maxSubnets {
			kept = append(kept, p)
		}
	}
	var texts []string
	for _, p := range kept {
		texts = append(texts, p.String())
	}
	slices.Sort(texts)
	if label := strings.Join(texts, ","); label != d.subnets {
		d.subnets = label
		wake(d.labelsChanged)
	}
}

// swarmSubnets returns the IPv4 subnets of the networks that this node knows. Callers hold mu.
func (d *Dataplane) swarmSubnets() []netip.Prefix {
	var out []netip.Prefix
	for _, id := range d.want.Networks() {
		for _, g := range netplan.Segments(d.want.Network(id)) {
			out = append(out, g.Subnet)
		}
	}
	return out
}
