package mesh

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// The routing mesh has its own namespace, which keeps the ingress network, whose subnet may overlap a LAN's, out of
// the host's namespace. A veth pair connects the two.

// Links of the mesh's namespace.
const (
	ToHost    = "host"    // the mesh's end of the pair, in its namespace
	ToIngress = "ingress" // both ends of its leg into the ingress network
)

// LinkName returns the name of the host's end of the pair. Like the local bridge's, it is unique to the daemon.
func LinkName(bridge string) string { return "ing" + strings.TrimPrefix(bridge, "skep") }

// Hop is one end of the pair between host and mesh. The link is point-to-point, so it uses no subnet.
type Hop struct{ V4, V6 netip.Addr }

// Addrs returns both addresses.
func (h Hop) Addrs() []netip.Addr { return []netip.Addr{h.V4, h.V6} }

func (h Hop) of(f nftables.TableFamily) netip.Addr {
	if f == nftables.TableFamilyIPv6 {
		return h.V6
	}
	return h.V4
}

// Ends returns the ends of the pair. The host's end has the local bridge's address, and the mesh's end has an address
// in the local network that is never given to a container.
func Ends(bridge string, local netip.Addr, mesh netip.Addr) (host, inner Hop) {
	sum := sha256.Sum256([]byte(bridge))
	unique := [16]byte{0xfd} // a local address of RFC 4193
	copy(unique[1:6], sum[:])
	unique[15] = 1
	host = Hop{local, netip.AddrFrom16(unique)}
	return host, Hop{mesh, host.V6.Next()}
}

func (m *Mesh) hops() (host, inner Hop) { return Ends(m.name, m.plan.Local.Addr(), m.plan.Hop) }

// openSpace opens the mesh's namespace, creating it if needed. It returns nil if the namespace is missing and x.Repair
// is not set.
func (m *Mesh) openSpace(x *kernel.Report) (*kernel.Space, error) {
	if space := m.Space; space != nil && kernel.Pinned(m.path) {
		return space, nil
	}
	fresh := !kernel.Pinned(m.path)
	if fresh && !x.Add(kernel.KindLink, "routing mesh: its namespace is missing") {
		return nil, nil //nolint:nilnil // repairs are disabled
	}
	if m.Space != nil {
		m.Space.Close()
		m.Space = nil
	}
	if err := kernel.MakeNamespace(m.path); err != nil {
		return nil, err
	}
	space, err := kernel.OpenAt(m.path)
	if err != nil {
		return nil, err
	}
	if fresh {
		for _, w := range m.all() {
			w.Recheck()
		}
		if err := kernel.Within(space.NS, setMeshSysctls); err != nil {
			space.Close()
			return nil, errors.Join(err, kernel.RemoveNamespace(m.path))
		}
	}
	m.Space = space
	return space, nil
}

// setMeshSysctls configures the calling thread's namespace for the mesh. Its links get only explicitly assigned
// addresses. No traffic is delivered locally, so early demux and reverse path filtering would only cost time;
// connections that do not start at a published port are dropped anyway.
func setMeshSysctls() error {
	return kernel.Sysctls(
		[2]string{"net/ipv6/conf/default/disable_ipv6", "1"}, [2]string{"net/ipv4/ip_early_demux", "0"},
		[2]string{"net/ipv4/conf/all/rp_filter", "0"}, [2]string{"net/ipv4/conf/default/rp_filter", "0"})
}

// ensureLinks creates or repairs the pair between host and mesh, and the mesh's leg into
// the ingress network, which is the bridge given in f.
func (m *Mesh) ensureLinks(space *kernel.Space, f *kernel.Switch, bridge int, addr netip.Prefix, x *kernel.Report) error {
	mtu, err := m.plan.MTU()
	if err != nil {
		return err
	}
	if x.Repair {
		m.plan.Hop, err = m.plan.Claim()
		if err != nil {
			return err
		}
	}
	if err := errors.Join(m.ensurePair(space, mtu, x), m.ensureIngressLink(space, f, bridge, mtu, addr, x)); err != nil || !x.Repair {
		return err
	}
	six := m.plan.State.Node().GetIngressAddr6() != ""
	start := m.router.Start
	if six {
		start = m.router.StartIPv6
	}
	return errors.Join(start(), kernel.Within(space.NS, func() error {
		err := kernel.Sysctl("net/ipv4/ip_forward", "1")
		if six {
			err = errors.Join(err, kernel.ForwardIPv6())
		}
		return err
	}), kernel.Within(m.host.NS, func() error {
		// Allow connections from the node's loopback address to published ports.
		return kernel.Sysctl("net/ipv4/conf/"+m.link+"/route_localnet", "1")
	}))
}

// ensurePair creates or repairs the links between host and mesh.
func (m *Mesh) ensurePair(space *kernel.Space, mtu int, x *kernel.Report) error {
	out, name := &kernel.Space{NS: m.host.NS, Handle: m.host.Handle}, m.link
	host, inner := m.hops()
	near, err := out.Find(name)
	if err != nil {
		return err
	}
	far, err := space.Find(ToHost)
	if err != nil {
		return err
	}
	whole := near != nil && far != nil && inner.V4.IsValid() && far.Attrs().ParentIndex == near.Attrs().Index &&
		slices.Equal(near.Attrs().HardwareAddr, kernel.LocalMAC(host.V4)) && slices.Equal(far.Attrs().HardwareAddr, kernel.LocalMAC(inner.V4))
	if !whole {
		if !x.Add(kernel.KindLink, "routing mesh: link %s is missing or differs", name) {
			return nil
		}
		m.former = near != nil
		if err := errors.Join(out.Remove(near), space.Remove(far)); err != nil {
			return fmt.Errorf("remove stale link: %w", err)
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU, attrs.HardwareAddr = name, mtu, kernel.LocalMAC(host.V4)
		near, far, err = out.Pair(attrs, space, ToHost, kernel.LocalMAC(inner.V4))
		if err != nil {
			return err
		}
	}
	ends := []end{{out, near, host, inner, false}, {space, far, inner, host, true}}
	var errs []error
	for _, e := range ends {
		errs = append(errs, kernel.EnsureMTU(e.Handle, e.link, mtu, x, "routing mesh"), e.address(x, netip.PrefixFrom(e.own.V4, 32), e.other.V4))
		if m.plan.State.Node().GetIngressAddr6() != "" {
			errs = append(errs, e.address(x, netip.PrefixFrom(e.own.V6, 128), e.other.V6))
		}
		errs = append(errs, e.setUp(x))
	}
	for _, e := range ends { // once both are up
		errs = append(errs, e.ensureRoutes(x, e.other.V4))
		if m.plan.State.Node().GetIngressAddr6() != "" {
			errs = append(errs, e.ensureRoutes(x, e.other.V6))
		}
	}
	return errors.Join(errs...)
}

// ensureIngressLink creates or repairs the pair of links between mesh and ingress network.
func (m *Mesh) ensureIngressLink(space *kernel.Space, f *kernel.Switch, bridge, mtu int, addr netip.Prefix, x *kernel.Report) error {
	outer, err := f.Find(ToIngress)
	if err != nil {
		return err
	}
	leg, err := space.Find(ToIngress)
	if err != nil {
		return err
	}
	mac := netplan.MAC(addr.Addr())
	whole := leg != nil && outer != nil && leg.Attrs().ParentIndex == outer.Attrs().Index && slices.Equal(leg.Attrs().HardwareAddr, mac[:])
	if !whole {
		if !x.Add(kernel.KindLink, "routing mesh: its link to the ingress network is missing or does not have the address %s", addr) {
			return nil
		}
		if err := errors.Join(space.Remove(leg), f.Remove(outer)); err != nil {
			return fmt.Errorf("remove stale link: %w", err)
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU, attrs.MasterIndex, attrs.Flags = ToIngress, mtu, bridge, net.FlagUp
		outer, leg, err = f.Pair(attrs, space, ToIngress, mac[:])
		if err != nil {
			return err
		}
	}
	if outer.Attrs().MasterIndex != bridge && x.Add(kernel.KindLink, "routing mesh: link is not in its bridge") {
		if err := f.Handle.LinkSetMasterByIndex(outer, bridge); err != nil {
			return fmt.Errorf("put link into the ingress network: %w", err)
		}
		whole = false // as a port
	}
	if err := f.EnsurePort(outer.Attrs().Index, mac, !whole, x, "routing mesh"); err != nil {
		return err
	}
	e := end{Space: space, link: leg}
	errs := []error{
		kernel.EnsureMTU(f.Handle, outer, mtu, x, "routing mesh"), kernel.EnsureMTU(space.Handle, leg, mtu, x, "routing mesh"),
		e.address(x, addr, netip.Addr{}),
	}
	if six, err := netip.ParsePrefix(m.plan.State.Node().GetIngressAddr6()); err == nil {
		errs = append(errs, e.address(x, six, netip.Addr{}))
	}
	return errors.Join(append(errs, e.setUp(x))...)
}

// end is one end of a link of the mesh.
type end struct {
	*kernel.Space

	link       netlink.Link
	own, other Hop
	// all adds a default route through the other end.
	all bool
}

func (e end) name() string { return e.link.Attrs().Name }

// address gives the link an address, and that of its peer if it is valid.
func (e end) address(x *kernel.Report, own netip.Prefix, peer netip.Addr) error {
	have, err := kernel.Dump(func() ([]netlink.Addr, error) { return e.Handle.AddrList(e.link, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", e.name(), err)
	}
	if slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(own.Addr().AsSlice()) }) ||
		!x.Add(kernel.KindLink, "routing mesh: %s has no address %s", e.name(), own) {
		return nil
	}
	a := &netlink.Addr{IPNet: kernel.IPNet(own)}
	if peer.IsValid() {
		a.Peer = kernel.Single(peer)
	}
	if own.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD // the address is unique
		err := kernel.Within(e.NS, func() error {
			conf := "net/ipv6/conf/" + e.name() + "/"
			if peer.IsValid() { // the neighbour entry is static, so no link-local address is needed
				const noAddress = "1" // IN6_ADDR_GEN_MODE_NONE
				if err := kernel.Sysctl(conf+"addr_gen_mode", noAddress); err != nil {
					return err
				}
			}
			// A task must not become the router of the mesh.
			return errors.Join(kernel.Sysctl(conf+"accept_ra", "0"), kernel.Sysctl(conf+"disable_ipv6", "0"))
		})
		if err != nil {
			return err
		}
	}
	if err := e.Handle.AddrAdd(e.link, a); err != nil {
		return fmt.Errorf("add address to %s: %w", e.name(), err)
	}
	return nil
}

func (e end) setUp(x *kernel.Report) error {
	if e.link.Attrs().Flags&net.FlagUp != 0 || !x.Add(kernel.KindLink, "routing mesh: %s is down", e.name()) {
		return nil
	}
	if err := e.Handle.LinkSetUp(e.link); err != nil {
		return fmt.Errorf("bring up %s: %w", e.name(), err)
	}
	return nil
}

// ensureRoutes creates or repairs the routes to and through the other end, and its neighbour entry.
func (e end) ensureRoutes(x *kernel.Report, other netip.Addr) error {
	index, family := e.link.Attrs().Index, netlink.FAMILY_V4
	if other.Is6() {
		family = netlink.FAMILY_V6
	}
	routes, err := kernel.Dump(func() ([]netlink.Route, error) { return e.Handle.RouteList(e.link, family) })
	if err != nil {
		return fmt.Errorf("list routes of %s: %w", e.name(), err)
	}
	to := netlink.Route{LinkIndex: index, Dst: kernel.Single(other), Scope: netlink.SCOPE_LINK}
	if !slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Dst != nil && r.Dst.String() == to.Dst.String() }) &&
		x.Add(kernel.KindLink, "routing mesh: the route to %s is missing", other) {
		if err := e.Handle.RouteReplace(&to); err != nil {
			return fmt.Errorf("route %s: %w", other, err)
		}
	}
	over := netlink.Route{LinkIndex: index, Gw: other.AsSlice(), Flags: int(netlink.FLAG_ONLINK)}
	if e.all && !slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Gw.Equal(over.Gw) }) &&
		x.Add(kernel.KindLink, "routing mesh: the route via %s is missing", other) {
		if err := e.Handle.RouteReplace(&over); err != nil {
			return fmt.Errorf("route via %s: %w", other, err)
		}
	}
	return kernel.EnsureNeighbour(e.Handle, index, other, kernel.LocalMAC(e.other.V4), x,
		"routing mesh: %s has no neighbour entry for %s", e.name(), other)
}

// Remove removes what Ensure created.
func (m *Mesh) Remove(p Plan, x *kernel.Report) error {
	m.plan = p
	return m.removeAll(x)
}

func (m *Mesh) removeAll(x *kernel.Report) error {
	link, err := (&kernel.Space{Handle: m.host.Handle}).Find(m.link)
	if err != nil {
		return err
	}
	if link == nil && m.v4.host.Rules == nil && !kernel.Pinned(m.path) {
		return nil // there is none
	}
	if !x.Add(kernel.KindLink, "routing mesh: its links or rules exist without an ingress network") {
		return nil
	}
	errs := []error{m.host.Remove(link)}
	for _, f := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6} {
		errs = append(errs, m.hostRules(f, nil).Remove(m.host.NS))
	}
	if space := m.Space; space != nil {
		// Namespace teardown is asynchronous, so delete the link to the ingress network explicitly.
		leg, err := space.Find(ToIngress)
		errs = append(errs, err, space.Remove(leg))
		space.Close()
	}
	errs = append(errs, kernel.RemoveNamespace(m.path))
	m.open(nil)
	refused := m.refused
	m.meshState = newMeshState()
	m.refused = refused
	return errors.Join(errs...)
}
