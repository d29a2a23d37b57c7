package local

import (
	"cmp"
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// ethernetMTU is the upper limit of a detected MTU. Hosts with jumbo frames rarely have them beyond their own network.
const ethernetMTU = 1500

// MTU returns the configured MTU or, if that is zero, the MTU of the host's default route, capped at ethernetMTU.
func (b *Bridge) MTU(configured int) int {
	if configured != 0 {
		return configured
	}
	// A lookup follows policy routing, as VPNs use it. It sends nothing, and the address is reserved for documentation.
	routes, err := b.host.Handle.RouteGet(net.IPv4(203, 0, 113, 99))
	if err != nil || len(routes) == 0 {
		return ethernetMTU
	}
	link, err := b.host.Handle.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return ethernetMTU
	}
	return min(ethernetMTU, link.Attrs().MTU, cmp.Or(routes[0].MTU, ethernetMTU))
}

// routeMTU returns the MTU of a container's default route; zero uses the link's. The link itself keeps the bridge's
// MTU, because a bridge drops frames that are too large for a port without telling the sender.
func (l Link) routeMTU(linkMTU int) int {
	if l.MaxMTU < linkMTU {
		return l.MaxMTU
	}
	return 0
}

// setRouteMTU sets the MTU of the default routes through a link.
func setRouteMTU(h *netlink.Handle, link netlink.Link, mtu int) error {
	routes, err := kernel.Dump(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{LinkIndex: link.Attrs().Index}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST)
	})
	for _, r := range routes {
		if r.MTU != mtu {
			r.MTU = mtu
			err = errors.Join(err, h.RouteReplace(&r))
		}
	}
	return err
}

// ensureLinkMTU gives both ends of a container's link the bridge's MTU. port is the host's end.
func (b *Bridge) ensureLinkMTU(l Link, port netlink.Link, mtu int, x *kernel.Report) error {
	have := port.Attrs().MTU
	if have == mtu || !x.Add(kernel.KindLink, "local network: %s has MTU %d instead of %d", port.Attrs().Name, have, mtu) {
		return nil
	}
	in, err := kernel.OpenAt(l.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	eth, err := in.Handle.LinkByIndex(port.Attrs().ParentIndex)
	if err == nil {
		err = errors.Join(in.Handle.LinkSetMTU(eth, mtu), setRouteMTU(in.Handle, eth, l.routeMTU(mtu)))
	}
	if err == nil { // last, so that the next check repeats a failed attempt
		err = b.host.Handle.LinkSetMTU(port, mtu)
	}
	if err != nil {
		return fmt.Errorf("set MTU of %s: %w", port.Attrs().Name, err)
	}
	return nil
}
