package dataplane

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Some encryption methods give a network a namespace that routes between containers' links and an uplink, instead of
// a bridge (kernel.Switch.Routed).

// router returns the MAC address of the namespace's end of every link of a routed network: containers see a single
// neighbour for all destinations.
func router() net.HardwareAddr { return net.HardwareAddr{0x02, 0x53, 0xff, 0, 0, 1} }

// router6 is the router's address for IPv6.
func router6() net.IP { return net.ParseIP("fe80::1") }

// ensureRoutes installs the routes of a routed network: to local containers whose links exist, and through the uplink
// to all other addresses. Callers hold mu.
func (d *Dataplane) ensureRoutes(n *skepv1.OverlayNetwork, x *kernel.Report) error {
	f, out := d.switchOf(n), d.transport(n).Out
	if f == nil || !f.Routed || out == 0 {
		return nil // already reported, or not a routed network
	}
	want := map[netip.Prefix]int{}
	for _, s := range n.GetSubnets() {
		if p, err := netip.ParsePrefix(s.GetSubnet()); err == nil {
			want[p.Masked()] = out
		}
	}
	var errs []error
	for id, l := range d.state.Leases {
		for _, o := range l.Overlays {
			if o.NetworkID != n.GetId() {
				continue
			}
			link, err := f.Find(portName(id, n.GetId()))
			if err != nil || link == nil {
				errs = append(errs, err)
				continue
			}
			for _, a := range []netip.Addr{o.Address.Addr(), o.Address6.Addr()} {
				if a.IsValid() {
					want[netip.PrefixFrom(a, a.BitLen())] = link.Attrs().Index
				}
			}
		}
	}
	have, err := f.Routes()
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	for p, link := range want {
		if have[p] == link || !x.Add(kernel.KindForward, "network %s: the route to %s is missing or wrong", n.GetName(), p) {
			continue
		}
		route := &netlink.Route{LinkIndex: link, Dst: kernel.IPNet(p), Scope: netlink.SCOPE_LINK}
		if err := f.Handle.RouteReplace(route); err != nil {
			errs = append(errs, fmt.Errorf("network %s: route to %s: %w", n.GetName(), p, err))
		}
	}
	for p, link := range have {
		if _, stays := want[p]; stays || !x.Add(kernel.KindForward, "network %s: unexpected route to %s", n.GetName(), p) {
			continue
		}
		if err := f.Handle.RouteDel(&netlink.Route{LinkIndex: link, Dst: kernel.IPNet(p), Scope: netlink.SCOPE_NOWHERE}); err != nil &&
			!errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("network %s: remove route to %s: %w", n.GetName(), p, err))
		}
	}
	return errors.Join(errs...)
}

// ensureRouted configures both ends of a container's link to a routed network: the namespace does proxy ARP for all
// other addresses and has a neighbour entry for the container.
func (p *port) ensureRouted(f *kernel.Switch, h *netlink.Handle, link, eth netlink.Link) error {
	name := link.Attrs().Name
	err := kernel.Within(f.NS, func() error {
		return kernel.Sysctls([2]string{"net/ipv4/conf/" + name + "/proxy_arp", "1"}, [2]string{"net/ipv4/neigh/" + name + "/proxy_delay", "0"})
	})
	if err != nil {
		return err
	}
	mac := netplan.MAC(p.overlay.Address.Addr())
	neighbours := map[netip.Addr]bool{p.overlay.Address.Addr(): true}
	if p.overlay.Address6.IsValid() {
		neighbours[p.overlay.Address6.Addr()] = true
	}
	have, err := kernel.Dump(func() ([]netlink.Neigh, error) { return f.Handle.NeighList(link.Attrs().Index, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	for _, n := range have {
		if a, ok := netip.AddrFromSlice(n.IP); ok && n.State&unix.NUD_PERMANENT != 0 && bytes.Equal(n.HardwareAddr, mac[:]) {
			delete(neighbours, a.Unmap())
		}
	}
	for a := range neighbours {
		if err := f.Handle.NeighSet(&netlink.Neigh{
			LinkIndex: link.Attrs().Index, IP: a.AsSlice(), HardwareAddr: mac[:], State: unix.NUD_PERMANENT,
		}); err != nil {
			return fmt.Errorf("set neighbour %s: %w", a, err)
		}
	}
	// If the link disappears, traffic for the network must not follow the default route.
	unreachable := &netlink.Route{Dst: kernel.IPNet(p.overlay.Address.Masked()), Type: unix.RTN_UNREACHABLE, Priority: math.MaxInt32}
	if err := h.RouteReplace(unreachable); err != nil {
		return fmt.Errorf("add unreachable route for %s: %w", p.overlay.Address.Masked(), err)
	}
	if !p.overlay.Address6.IsValid() {
		return nil
	}
	unreachable = &netlink.Route{Dst: kernel.IPNet(p.overlay.Address6.Masked()), Type: unix.RTN_UNREACHABLE, Priority: math.MaxInt32}
	if err := h.RouteReplace(unreachable); err != nil {
		return fmt.Errorf("add unreachable route for %s: %w", p.overlay.Address6.Masked(), err)
	}
	// IPv6 has no equivalent proxying here, so the container sends all of the network's traffic to the router.
	index := eth.Attrs().Index
	if err := h.NeighSet(&netlink.Neigh{LinkIndex: index, IP: router6(), HardwareAddr: router(), State: unix.NUD_PERMANENT}); err != nil {
		return fmt.Errorf("set neighbour %s: %w", router6(), err)
	}
	if err := h.RouteReplace(&netlink.Route{
		LinkIndex: index, Dst: kernel.IPNet(p.overlay.Address6.Masked()), Gw: router6(), Flags: int(netlink.FLAG_ONLINK),
	}); err != nil {
		return fmt.Errorf("route %s: %w", p.overlay.Address6.Masked(), err)
	}
	return nil
}
