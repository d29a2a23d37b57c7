package local

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Link is a container's attachment to the local network.
type Link struct {
	Path string       // of the container's namespace
	Addr netip.Prefix // its address, in the network
	Name string       // of its end
	// MAC is the hardware address of its end; none derives one from Addr.
	MAC network.HardwareAddr
	// Isolated keeps it from other containers on the bridge: those that it shares no other network with.
	Isolated bool
	// Publishes is set if the container has ports on the host.
	Publishes bool
	// Ports6 are those of its ports that serve IPv6 clients.
	Ports6 []runtime.PortBinding
	// MaxMTU is the smallest MTU option of the container's networks; zero if none has one.
	MaxMTU int
}

// mac returns the hardware address of the container's end.
func (l Link) mac() net.HardwareAddr {
	if len(l.MAC) == 0 {
		return kernel.LocalMAC(l.Addr.Addr())
	}
	return net.HardwareAddr(l.MAC)
}

// Connect links a container's namespace to the bridge, with gateway as its default route. mtu is Plan.MTU.
func (b *Bridge) Connect(l Link, gateway netip.Addr, mtu int) error {
	in, err := kernel.OpenAt(l.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	h := in.Handle
	mtu = b.MTU(mtu)
	eth, err := h.LinkByName(l.Name)
	if err != nil {
		if err := b.addVeth(l, in.NS, mtu); err != nil {
			return err
		}
		eth, err = h.LinkByName(l.Name)
		if err != nil {
			return fmt.Errorf("find %s: %w", l.Name, err)
		}
	}
	port, err := b.host.Handle.LinkByName(b.PortTo(l.Addr.Addr()))
	if err != nil {
		return fmt.Errorf("find the other end of %s: %w", l.Name, err)
	}
	if err := b.ensureIsolation(l, port, &kernel.Report{Repair: true}); err != nil {
		return err
	}
	if err := h.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(l.Addr)}); err != nil && !errors.Is(err, syscall.EEXIST) {
		return fmt.Errorf("add address to %s: %w", l.Name, err)
	}
	if err := h.LinkSetUp(eth); err != nil {
		return fmt.Errorf("bring up %s: %w", l.Name, err)
	}
	route := &netlink.Route{LinkIndex: eth.Attrs().Index, Gw: gateway.AsSlice(), MTU: l.routeMTU(mtu)}
	err = h.RouteAdd(route)
	if errors.Is(err, syscall.EEXIST) {
		err = setRouteMTU(h, eth, route.MTU)
	}
	if err != nil {
		return fmt.Errorf("add default route: %w", err)
	}
	return b.connect6(l, gateway, mtu)
}

// addVeth makes a pair of links: one end on the bridge, the other in the container's namespace.
func (b *Bridge) addVeth(l Link, ns netns.NsHandle, mtu int) error {
	bridge, err := b.host.Handle.LinkByName(b.name)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", b.name, err)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MasterIndex, attrs.Flags, attrs.MTU = b.PortTo(l.Addr.Addr()), bridge.Attrs().Index, net.FlagUp, mtu
	veth := kernel.Veth(attrs, ns, l.Name, l.mac())
	err = b.host.Handle.LinkAdd(veth)
	if errors.Is(err, syscall.EEXIST) {
		// The kernel has not yet reaped the link of the address's last holder.
		if old, findErr := b.host.Handle.LinkByName(attrs.Name); findErr == nil {
			if err := b.host.Remove(old); err != nil {
				return fmt.Errorf("remove stale link: %w", err)
			}
		}
		err = b.host.Handle.LinkAdd(veth)
	}
	if err != nil {
		return fmt.Errorf("make link to the bridge: %w", err)
	}
	// With IPv6, both ends would also announce themselves to all other containers.
	if err := errors.Join(kernel.WithoutIPv6(b.host.NS, attrs.Name), kernel.WithoutIPv6(ns, l.Name)); err != nil {
		return err
	}
	// A container may connect to its own published port at the node's address. If bridged packets pass through the IP
	// rules, the bridge must send them back out of the same port (hairpin mode).
	if err := b.host.Handle.LinkSetHairpin(veth, true); err != nil {
		return fmt.Errorf("enable hairpin mode on %s: %w", attrs.Name, err)
	}
	return nil
}

// ensureLinks corrects the MTU and the isolation of the containers' links. It skips links that do not exist.
func (b *Bridge) ensureLinks(links []Link, mtu int, x *kernel.Report) error {
	errs := []error{b.ensureFilter(links, x)}
	for _, publishers := range []bool{false, true} { // the filter must know all others before it protects a publisher
		for _, l := range links {
			if l.Publishes != publishers {
				continue
			}
			port, err := b.host.Find(b.PortTo(l.Addr.Addr()))
			if err != nil || port == nil || !kernel.Pinned(l.Path) {
				errs = append(errs, err)
				continue
			}
			errs = append(errs, b.ensureIsolation(l, port, x), b.ensureLinkMTU(l, port, mtu, x))
		}
	}
	return errors.Join(errs...)
}

// Reap deletes the link to a removed container if it still exists. It disappears with the container's namespace, but
// the kernel keeps that for minutes while the peer of a connection does not respond.
func (b *Bridge) Reap(addr netip.Addr) error {
	link, err := b.host.Handle.LinkByName(b.PortTo(addr))
	if _, gone := errors.AsType[netlink.LinkNotFoundError](err); gone {
		return nil
	}
	if err != nil {
		return fmt.Errorf("find the link to a container that is gone: %w", err)
	}
	return b.removePort(link)
}

// PortTo names the bridge's end of the link to a container.
func (b *Bridge) PortTo(addr netip.Addr) string {
	a := addr.As4()
	return fmt.Sprintf("%.6s%02x%02x%02x%02x", VethPrefix(b.name), a[0], a[1], a[2], a[3])
}

// VethPrefix returns a link name prefix that distinguishes several daemons in one namespace.
func VethPrefix(bridge string) string {
	if len(bridge) > 4 {
		return "sk" + bridge[len(bridge)-4:]
	}
	return "sk" + bridge
}
