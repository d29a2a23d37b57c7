package wireguard

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

const (
	// extra is how much WireGuard's overhead (60 bytes) exceeds that of VXLAN (50 bytes).
	extra = 10
	// vxlanExtra6 is the overhead of VXLAN over IPv6.
	vxlanExtra6 = 70
	// block is the multiple to which WireGuard pads packets, up to the link's MTU.
	block = 16
)

// routedMTU returns the MTU of a network that is routed directly through WireGuard, given the inner MTU of unencrypted
// VXLAN.
func routedMTU(vxlan int) int { return vxlan - extra }

// bridgedMTU returns the MTU of a network that runs VXLAN over IPv6 inside WireGuard. The WireGuard link
// cannot have an MTU below 1280, so on a smaller path it could pad packets beyond what fits; the available size is then
// rounded down to a multiple of block.
func bridgedMTU(vxlan int) int {
	left := vxlan - extra
	if left < encrypt.MinMTU6 {
		left -= left % block
	}
	return left - vxlanExtra6
}

// ensureAddress gives a device that carries VXLAN the node's tunnel address and a route to the other nodes.
func (w *network) ensureAddress(own netip.Addr, r *kernel.Report) error {
	have, err := kernel.Dump(func() ([]netlink.Addr, error) { return w.Handle.AddrList(w.link, netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("list addresses of network %s: %w", w.name, err)
	}
	if !slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(own.AsSlice()) }) {
		if !r.Add(kernel.KindLink, "network %s: its tunnel has no address %s", w.name, own) {
			return nil
		}
		if err := kernel.Within(w.NS, func() error { return kernel.Sysctl("net/ipv6/conf/"+device.Link+"/disable_ipv6", "0") }); err != nil {
			return err
		}
		if err := w.Handle.AddrAdd(w.link, &netlink.Addr{IPNet: kernel.Single(own), Flags: unix.IFA_F_NODAD}); err != nil {
			return fmt.Errorf("add address to the tunnel of network %s: %w", w.name, err)
		}
	}
	routes, err := w.Routes()
	if err != nil {
		return err
	}
	others := netplan.TunnelNetwork()
	if routes[others] != w.link.Attrs().Index && r.Add(kernel.KindForward, "network %s: the route to other nodes is missing", w.name) {
		if err := w.Handle.RouteReplace(&netlink.Route{LinkIndex: w.link.Attrs().Index, Dst: kernel.IPNet(others)}); err != nil {
			return fmt.Errorf("network %s: route to other nodes: %w", w.name, err)
		}
	}
	return nil
}
