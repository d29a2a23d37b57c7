package local

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/platform/subnet"
	"github.com/skep-dev/skep/worker/dataplane/kernel"
	"github.com/skep-dev/skep/worker/dataplane/nft"
	"github.com/skep-dev/skep/worker/runtime"
)

// FreeNetwork chooses a network that no address or route of this machine overlaps, nor any of those taken.
// It comes from the pools, or is any private one if there are none. Docker takes the same networks from the
// lower end, some of them anew at each boot, so the upper end is looked at first. Many clouds have
// 172.31.0.0/16 themselves.
func FreeNetwork(h *netlink.Handle, pools []subnet.Pool, taken ...netip.Prefix) (netip.Prefix, error) {
	routes, err := kernel.Dump(func() ([]netlink.Route, error) { return h.RouteList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("list routes: %w", err)
	}
	taken = append(taken, subnet.Routed(routes)...)
	if len(pools) > 0 {
		if free, ok := subnet.Free(taken, subnet.Gateways(pools)); ok {
			return free, nil
		}
		return netip.Prefix{}, model.Errorf(model.Exhausted, "all predefined address pools have been fully subnetted: name another one with --default-address-pool of the daemon")
	}
	var candidates []netip.Prefix
	for i := 30; i >= 17; i-- {
		candidates = append(candidates, netip.PrefixFrom(netip.AddrFrom4([4]byte{172, byte(i), 0, 1}), 16))
	}
	for i := 240; i >= 0; i -= 16 {
		candidates = append(candidates, netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, byte(i), 1}), 20))
	}
	if free, ok := subnet.Free(taken, slices.Values(candidates)); ok {
		return free, nil
	}
	return netip.Prefix{}, model.Errorf(model.Exhausted, "no private network is free for containers; name one with --bip")
}

// Bridge is the bridge by which the containers of one machine reach the rest of the world, with the
// table of rules that leads published ports to them.
type Bridge struct {
	host   *kernel.Space
	name   string
	router *Router
	rules  nft.Watched
}

// NewBridge returns the bridge called name, which need not be there yet.
func NewBridge(host *kernel.Space, name string, r *Router) *Bridge {
	return &Bridge{host: host, name: name, router: r}
}

// Plan is what the local network shall be.
type Plan struct {
	Address    netip.Prefix // the bridge's
	Containers []Published
}

// Published are the ports of one container.
type Published struct {
	Addr  netip.Addr
	Ports []runtime.PortBinding
}

// Claim chooses a free network, from the pools if there are any, and takes it by making the bridge, one daemon of
// this network namespace after the other: two that looked at the same time, or before
// either had a container, would choose the same. The address is valid as soon as one was chosen.
func (b *Bridge) Claim(pools []subnet.Pool) (address netip.Prefix, err error) {
	if err := unix.Flock(int(b.host.NS), unix.LOCK_EX); err != nil {
		return address, fmt.Errorf("lock network namespace: %w", err)
	}
	defer unix.Flock(int(b.host.NS), unix.LOCK_UN) //nolint:errcheck // closing it would unlock it as well
	if address, err = FreeNetwork(b.host.Handle, pools); err != nil {
		return netip.Prefix{}, err
	}
	return address, b.Ensure(Plan{Address: address}, &kernel.Report{Repair: true})
}

// Ensure makes the bridge and the table, or mends them.
func (b *Bridge) Ensure(p Plan, x *kernel.Report) error {
	link, err := b.host.Handle.LinkByName(b.name)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		if !x.Add(kernel.KindLink, "local network: bridge %s is missing", b.name) {
			return nil
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr = b.name, kernel.LocalMAC(p.Address.Addr())
		if err := b.host.Handle.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("make bridge %s: %w", b.name, err)
		}
		link, err = b.host.Handle.LinkByName(b.name)
	}
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", b.name, err)
	}
	if err := errors.Join(b.ensureMAC(p.Address.Addr(), link, x), b.ensureOnlyIPv4(x)); err != nil {
		return err
	}
	have, err := kernel.Dump(func() ([]netlink.Addr, error) { return b.host.Handle.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", b.name, err)
	}
	own := p.Address
	if !slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(own.Addr().AsSlice()) }) &&
		x.Add(kernel.KindLink, "local network: bridge has no address %s", own) {
		if err := b.host.Handle.AddrAdd(link, &netlink.Addr{IPNet: kernel.IPNet(own)}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("address bridge %s: %w", b.name, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 && x.Add(kernel.KindLink, "local network: bridge is down") {
		if err := b.host.Handle.LinkSetUp(link); err != nil {
			return fmt.Errorf("raise bridge %s: %w", b.name, err)
		}
	}
	if x.Repair {
		err := b.router.Start()
		if err == nil {
			err = kernel.Within(b.host.NS, func() error { return kernel.Sysctl("net/ipv4/conf/"+b.name+"/route_localnet", "1") })
		}
		if err != nil {
			return err
		}
	}
	b.rules.Want(b.Ruleset(p))
	return b.rules.Ensure(b.host.NS, x, "local network")
}

// ensureMAC gives the bridge a hardware address of its own. Without one it takes that of the
// container with the lowest, and when that container goes all others lose their way out until they
// have found out. Their neighbour tables are told of a change.
func (b *Bridge) ensureMAC(own netip.Addr, bridge netlink.Link, x *kernel.Report) error {
	want := kernel.LocalMAC(own)
	if slices.Equal(bridge.Attrs().HardwareAddr, want) ||
		!x.Add(kernel.KindLink, "local network: bridge has the hardware address %s instead of %s", bridge.Attrs().HardwareAddr, want) {
		return nil
	}
	if err := kernel.Within(b.host.NS, func() error { return kernel.Sysctl("net/ipv4/conf/"+b.name+"/arp_notify", "1") }); err != nil {
		return err
	}
	if err := b.host.Handle.LinkSetHardwareAddr(bridge, want); err != nil {
		return fmt.Errorf("set hardware address of bridge %s: %w", b.name, err)
	}
	return nil
}

// ensureOnlyIPv4 keeps IPv6 off the bridge. The machine would believe a container that calls itself a router, and
// no rule of the local network looks at IPv6.
func (b *Bridge) ensureOnlyIPv4(x *kernel.Report) error {
	if has, err := kernel.LinkHasIPv6(b.host.NS, b.name); err != nil || !has || !x.Add(kernel.KindLink, "local network: bridge has IPv6") {
		return err
	}
	return kernel.WithoutIPv6(b.host.NS, b.name)
}

// Remove removes the bridge, the links on it, and its rules.
func (b *Bridge) Remove() error {
	return errors.Join((&nft.Ruleset{Table: b.table()}).Remove(b.host.NS), b.removeLink())
}

func (b *Bridge) removeLink() error {
	link, err := b.host.Handle.LinkByName(b.name)
	if err != nil {
		return nil //nolint:nilerr // there is none
	}
	all, err := kernel.Dump(b.host.Handle.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	var errs []error
	for _, port := range all {
		if port.Attrs().MasterIndex == link.Attrs().Index { // the kernel may not have reaped it yet
			errs = append(errs, b.removePort(port))
		}
	}
	return errors.Join(append(errs, b.host.Handle.LinkDel(link))...)
}

// removePort removes the link to a container that is gone.
func (b *Bridge) removePort(port netlink.Link) error {
	if err := b.host.Handle.LinkDel(port); err != nil && !errors.Is(err, syscall.ENODEV) { // the kernel came first
		return fmt.Errorf("remove the link to a container that is gone: %w", err)
	}
	return nil
}

// Link is what a container has of the local network.
type Link struct {
	Path string       // of the container's namespace
	Addr netip.Prefix // its address, in the network
	Name string       // of its end
	// MAC is the hardware address of its end; none derives one from Addr.
	MAC network.HardwareAddr
	// Apart keeps it from other containers on the bridge: those that it shares no other network with.
	Apart bool
}

// Connect links a container's namespace to the bridge, whose address is the way out.
func (b *Bridge) Connect(l Link, gateway netip.Addr) error {
	in, err := kernel.OpenAt(l.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	h := in.Handle
	eth, err := h.LinkByName(l.Name)
	if err != nil {
		if err := b.addVeth(l, in.NS); err != nil {
			return err
		}
		if eth, err = h.LinkByName(l.Name); err != nil {
			return fmt.Errorf("find %s: %w", l.Name, err)
		}
	}
	if err := h.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(l.Addr)}); err != nil && !errors.Is(err, syscall.EEXIST) {
		return fmt.Errorf("address %s: %w", l.Name, err)
	}
	if err := h.LinkSetUp(eth); err != nil {
		return fmt.Errorf("raise %s: %w", l.Name, err)
	}
	route := &netlink.Route{LinkIndex: eth.Attrs().Index, Gw: gateway.AsSlice()}
	if err := h.RouteAdd(route); err != nil && !errors.Is(err, syscall.EEXIST) {
		return fmt.Errorf("add default route: %w", err)
	}
	return nil
}

// addVeth makes a pair of links: one end on the bridge, the other in the container's namespace.
func (b *Bridge) addVeth(l Link, ns netns.NsHandle) error {
	bridge, err := b.host.Handle.LinkByName(b.name)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", b.name, err)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = b.PortTo(l.Addr.Addr())
	attrs.MasterIndex = bridge.Attrs().Index
	attrs.Flags = net.FlagUp
	mac := net.HardwareAddr(l.MAC)
	if len(mac) == 0 {
		mac = kernel.LocalMAC(l.Addr.Addr())
	}
	veth := kernel.Veth(attrs, ns, l.Name, mac)
	err = b.host.Handle.LinkAdd(veth)
	if errors.Is(err, syscall.EEXIST) {
		// The kernel has not yet reaped the link of the address's last holder.
		if old, findErr := b.host.Handle.LinkByName(attrs.Name); findErr == nil {
			if err := b.host.Handle.LinkDel(old); err != nil {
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
	// A container may ask for its own published port at the node's address. The bridge has to send that
	// back to where it came from, if packets on it pass the rules for IP.
	if err := b.host.Handle.LinkSetHairpin(veth, true); err != nil {
		return fmt.Errorf("let %s get back what it sends: %w", attrs.Name, err)
	}
	if l.Apart {
		if err := b.host.Handle.LinkSetIsolated(veth, true); err != nil {
			return fmt.Errorf("set %s apart from other links of the bridge: %w", attrs.Name, err)
		}
	}
	return nil
}

// Reap removes the link to a container that is gone, if it is there still. It goes with the container's
// namespace, which the kernel keeps for minutes while the other side of a connection does not answer.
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

// VethPrefix tells the links of several daemons in one namespace apart.
func VethPrefix(bridge string) string {
	if len(bridge) > 4 {
		return "sk" + bridge[len(bridge)-4:]
	}
	return "sk" + bridge
}
