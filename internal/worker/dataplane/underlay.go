package dataplane

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// underlay caches the underlay network's parameters for one comparison.
type underlay struct {
	of *kernel.Report
	// Other nodes send to addr, and this node sends from src. They differ behind NAT.
	addr, src netip.Addr
	// port and mtu are the UDP port and the inner MTU of VXLAN.
	port, mtu int
	err       error
}

// underlay returns how this node reaches others. The result is cached for each comparison, because the lookup gets
// slower with the number of containers.
func (d *Dataplane) underlay(x *kernel.Report) (underlay, error) {
	if d.under.of != x {
		u, err := d.lookUpUnderlay()
		u.of, u.err = x, err
		d.under = u
	}
	return d.under, d.under.err
}

func (d *Dataplane) lookUpUnderlay() (underlay, error) {
	node := d.want.Node()
	addr, err := netip.ParseAddr(node.GetDataAddr())
	if err != nil {
		return underlay{}, fmt.Errorf("data path address %q: %w", node.GetDataAddr(), err)
	}
	src, index, err := d.sourceFor(addr)
	if err != nil {
		return underlay{}, err
	}
	mtu := plainMTU
	if index != 0 {
		link, err := d.host.LinkByIndex(index)
		if err != nil {
			return underlay{}, fmt.Errorf("find link of %s: %w", src, err)
		}
		mtu = link.Attrs().MTU
	}
	if src != addr { // jumbo frames end at a cloud's gateway
		mtu = min(mtu, plainMTU)
	}
	if node.GetInternet() {
		mtu = min(mtu, netspec.InternetMTU)
	}
	// Cap the MTU: that of a loopback interface says nothing about the links to other nodes.
	mtu = min(mtu, 9000, cmp.Or(d.settings.OverlayMTU, mtu))
	overhead := 70
	if addr.Is4() {
		overhead = 50
	}
	return underlay{addr: addr, src: src, port: cmp.Or(int(node.GetVxlanPort()), model.DefaultVXLANPort), mtu: mtu - overhead}, nil
}

// sourceFor returns the host's address that other nodes know as addr, and the index of its link. The kernel sends
// nothing from an address that is on no interface. If it belongs to a NAT, the route to it gives the address that the
// NAT translates. Otherwise the result is addr and zero. Callers hold mu.
func (d *Dataplane) sourceFor(addr netip.Addr) (src netip.Addr, link int, err error) {
	addrs, err := kernel.Dump(func() ([]netlink.Addr, error) { return d.host.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return addr, 0, fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok && ip.Unmap() == addr {
			d.ownAddr = addr
			return addr, a.LinkIndex, nil
		}
	}
	// While a VPN or a private network is down, its unencrypted traffic must not take the default route.
	private := addr.IsPrivate() || netip.MustParsePrefix("100.64.0.0/10").Contains(addr)
	if lost := private || addr == d.ownAddr; lost && !d.want.Node().GetInternet() {
		return addr, 0, nil
	}
	if routes, err := d.host.RouteGet(addr.AsSlice()); err == nil && len(routes) > 0 {
		if ip, ok := netip.AddrFromSlice(routes[0].Src); ok {
			return ip.Unmap(), routes[0].LinkIndex, nil
		}
	}
	return addr, 0, nil
}

// updateLocalAddrLabel updates the value of netspec.LocalAddrLabel. Callers hold mu.
func (d *Dataplane) updateLocalAddrLabel() {
	label := ""
	if d.want.Node().GetInternet() {
		under, err := d.lookUpUnderlay()
		if err != nil {
			return // the next check tries again
		}
		if under.src != under.addr {
			label = under.src.String()
		}
	}
	if label != d.localAddr {
		d.localAddr = label
		wake(d.labelsChanged)
	}
}
