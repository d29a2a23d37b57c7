package local

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/subnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Bridge is the bridge that gives a host's containers external connectivity, together with the nftables table that
// forwards published ports to them.
type Bridge struct {
	host   *kernel.Space
	name   string
	router *Router
	rules  nft.Watched
	rules6 nft.Watched
	links6 []Link      // those with IPv6
	filter nft.Watched // has no rules until a link needs them
	// noFilter is set if the kernel has refused the filter.
	noFilter bool
}

// NewBridge returns the bridge called name, which need not be there yet.
func NewBridge(host *kernel.Space, name string, r *Router) *Bridge {
	return &Bridge{host: host, name: name, router: r}
}

// Plan is the desired state of the local network.
type Plan struct {
	Address    netip.Prefix // the bridge's
	Containers []Published
	Links      []Link
	// MTU is that of the bridge and its links; zero follows the host's default route.
	MTU int
}

// Published are the ports of one container.
type Published struct {
	Addr  netip.Addr
	Ports []runtime.PortBinding
}

// Claim chooses a free subnet, from the pools if there are any, and claims it by creating the bridge. A lock serializes
// the daemons in this network namespace: two that chose concurrently, or before either had a container, would pick the
// same subnet. The returned address is valid once one was chosen, even if err is not nil.
func (b *Bridge) Claim(pools []subnet.Pool, mtu int) (address netip.Prefix, err error) {
	if err := unix.Flock(int(b.host.NS), unix.LOCK_EX); err != nil {
		return address, fmt.Errorf("lock network namespace: %w", err)
	}
	defer unix.Flock(int(b.host.NS), unix.LOCK_UN) //nolint:errcheck // closing it would unlock it as well
	address, err = FreeNetwork(b.host.Handle, pools, nil, nil)
	if err != nil {
		return netip.Prefix{}, err
	}
	return address, b.Ensure(Plan{Address: address, MTU: mtu}, &kernel.Report{Repair: true})
}

// Ensure creates or repairs the bridge and the table.
func (b *Bridge) Ensure(p Plan, x *kernel.Report) error {
	mtu := b.MTU(p.MTU)
	link, err := b.host.Handle.LinkByName(b.name)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		if !x.Add(kernel.KindLink, "local network: bridge %s is missing", b.name) {
			return nil
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr, attrs.MTU = b.name, kernel.LocalMAC(p.Address.Addr()), mtu
		if err := b.host.Handle.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("make bridge %s: %w", b.name, err)
		}
		link, err = b.host.Handle.LinkByName(b.name)
	}
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", b.name, err)
	}
	if err := errors.Join(b.ensureMAC(p.Address.Addr(), link, x), kernel.EnsureMTU(b.host.Handle, link, mtu, x, "local network")); err != nil {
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
			return fmt.Errorf("add address to bridge %s: %w", b.name, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 && x.Add(kernel.KindLink, "local network: bridge is down") {
		if err := b.host.Handle.LinkSetUp(link); err != nil {
			return fmt.Errorf("bring up bridge %s: %w", b.name, err)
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
	b.setLinks6(p.Links, mtu)
	errs := []error{b.ensureRules(p, x), b.ensureLinks(p.Links, mtu, x), b.ensureIPv6(own.Addr(), x)}
	for _, l := range b.links6 {
		errs = append(errs, b.ensureLink6(l, own.Addr(), x))
	}
	return errors.Join(errs...)
}

// ensureMAC gives the bridge a fixed MAC address. Otherwise it adopts the lowest address of its ports, and when that
// container is removed, all others lose connectivity until their ARP entries are refreshed. A change is propagated to
// their neighbour tables.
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

// Remove removes the bridge, the links on it, and its rules.
func (b *Bridge) Remove() error {
	return errors.Join((&nft.Ruleset{Table: b.table()}).Remove(b.host.NS), b.removeLink(), b.removeFilter(), b.removeRules6())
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
	return errors.Join(append(errs, b.host.Remove(link))...)
}

// removePort removes the link to a container that is gone.
func (b *Bridge) removePort(port netlink.Link) error {
	if err := b.host.Remove(port); err != nil {
		return fmt.Errorf("remove the link to a container that is gone: %w", err)
	}
	return nil
}
