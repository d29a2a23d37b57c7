package local

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The local network has IPv6 only while a container publishes a port to IPv6 clients, and only for them: the host drops
// every IPv6 packet from the bridge that is not a reply. That includes neighbour discovery, so the entries are static.

// replyRoutes is the routing table of a container's replies to IPv6 clients, and the priority of the rule that selects it.
const replyRoutes = 92

// prefixBits6 is the length of the local network's IPv6 prefix. The remaining bits are the IPv4 address.
const prefixBits6 = 96

// Addr6 returns the unique local address (RFC 4193) that corresponds to an IPv4 address of the local network.
func (b *Bridge) Addr6(a netip.Addr) netip.Addr {
	sum := sha256.Sum256([]byte(b.name))
	six := [16]byte{0: 0xfd, 7: 1} // subnet 0 is the link to the routing mesh
	copy(six[1:6], sum[:])
	copy(six[prefixBits6/8:], a.AsSlice())
	return netip.AddrFrom16(six)
}

// ServesIPv6 reports whether a container has a port for IPv6 clients.
func (b *Bridge) ServesIPv6() bool { return len(b.links6) > 0 }

// setLinks6 records which links need IPv6. It omits all if the MTU is too small for it.
func (b *Bridge) setLinks6(links []Link, mtu int) {
	b.links6 = slices.DeleteFunc(slices.Clone(links), func(l Link) bool { return len(l.Ports6) == 0 || mtu < netspec.MinIPv6MTU })
}

// ruleset6 returns the table that forwards IPv6 clients to containers.
func (b *Bridge) ruleset6() *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyIPv6, Name: b.name}
	open, bound := portMaps(t)
	ports, narrow := &nft.Set{Set: open}, &nft.Set{Set: bound}
	for _, l := range b.links6 {
		o, n := elementsTo(b.Addr6(l.Addr.Addr()), l.Ports6)
		ports.Elements, narrow.Elements = append(ports.Elements, o...), append(narrow.Elements, n...)
	}
	external := nft.NotLoopback(t.Family) // ::1 is proxied
	translate := []nft.Rule{
		{Exprs: slices.Concat(external, dnat(t.Family, true))}, {Exprs: slices.Concat(external, dnat(t.Family, false))},
	}
	const reply = 1
	fromBridge := nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, b.name)
	toBridge := nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, b.name)
	return &nft.Ruleset{Table: t, Sets: []*nft.Set{ports, narrow}, Chains: []*nft.Chain{
		{
			Chain: nft.BaseChain(t, "replies", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityMangle),
			Rules: []nft.Rule{
				{Exprs: slices.Concat(fromBridge, []expr.Any{
					&expr.Ct{Key: expr.CtKeyDIRECTION, Register: nft.Reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte{reply}},
				}, nft.Translated(), []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}})},
				{Exprs: slices.Concat(fromBridge, nft.Drop())},
			},
		},
		{
			Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest),
			Rules: translate,
		},
		{Chain: nft.BaseChain(t, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest), Rules: translate},
		{Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter), Rules: append(
			nft.ClampMSS(b.name),
			nft.Rule{Exprs: slices.Concat(toBridge, nft.NewFlow(), nft.Untranslated(), nft.Drop())},
		)},
	}}
}

// ensureIPv6 creates, repairs or removes the host's side of IPv6. gateway is the bridge's IPv4 address.
func (b *Bridge) ensureIPv6(gateway netip.Addr, x *kernel.Report) error {
	if !b.ServesIPv6() {
		return b.ensureOnlyIPv4(x)
	}
	if err := b.ensureRules6(x); err != nil { // first, because they protect the host
		return err
	}
	bridge, err := b.host.Handle.LinkByName(b.name)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", b.name, err)
	}
	if x.Repair {
		if err := b.router.StartIPv6(); err != nil {
			return err
		}
	}
	if err := ensureAddress6(b.host, bridge, netip.PrefixFrom(b.Addr6(gateway), prefixBits6), x); err != nil {
		return err
	}
	return b.ensureNeighbours6(bridge, x)
}

// ensureRules6 creates or repairs the table.
func (b *Bridge) ensureRules6(x *kernel.Report) error {
	found := len(x.Found)
	b.rules6.Want(b.ruleset6())
	if err := b.rules6.Ensure(b.host.NS, x, "local network"); err != nil || !x.Repair || len(x.Found) == found {
		return err
	}
	var all []Published
	for _, l := range b.links6 {
		all = append(all, Published{Ports: l.Ports6})
	}
	return kernel.ForgetFlowsToNewPorts(b.host.NS, udpPorts(all...))
}

// ensureOnlyIPv4 disables IPv6 on the bridge, and then removes the table.
func (b *Bridge) ensureOnlyIPv4(x *kernel.Report) error {
	has, err := kernel.LinkHasIPv6(b.host.NS, b.name)
	if err != nil || !has || !x.Add(kernel.KindLink, "local network: bridge has IPv6") {
		return err
	}
	if err := kernel.WithoutIPv6(b.host.NS, b.name); err != nil {
		return err
	}
	return b.removeRules6()
}

func (b *Bridge) removeRules6() error {
	b.rules6 = nft.Watched{}
	return b.ruleset6().Remove(b.host.NS)
}

// ensureNeighbours6 gives the bridge a neighbour entry for each container, and no others.
func (b *Bridge) ensureNeighbours6(bridge netlink.Link, x *kernel.Report) error {
	h, index := b.host.Handle, bridge.Attrs().Index
	have, err := kernel.Dump(func() ([]netlink.Neigh, error) { return h.NeighList(index, netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("list neighbours of %s: %w", b.name, err)
	}
	stale := map[netip.Addr]netlink.Neigh{}
	for _, n := range have {
		if a, ok := netip.AddrFromSlice(n.IP); ok && n.State&unix.NUD_PERMANENT != 0 {
			stale[a] = n
		}
	}
	var errs []error
	for _, l := range b.links6 {
		a := b.Addr6(l.Addr.Addr())
		if !slices.Equal(stale[a].HardwareAddr, l.mac()) {
			errs = append(errs, kernel.EnsureNeighbour(h, index, a, l.mac(), x, "local network: bridge has no neighbour entry for %s", a))
		}
		delete(stale, a)
	}
	for a, n := range stale {
		if x.Add(kernel.KindLink, "local network: bridge has a stale neighbour entry for %s", a) {
			errs = append(errs, h.NeighDel(&n))
		}
	}
	return errors.Join(errs...)
}

// ensureLink6 creates or repairs a container's address, and the route of its replies. It skips a link that does not exist.
func (b *Bridge) ensureLink6(l Link, gateway netip.Addr, x *kernel.Report) error {
	if !kernel.Pinned(l.Path) {
		return nil
	}
	in, err := kernel.OpenAt(l.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	eth, err := in.Find(l.Name)
	if err != nil || eth == nil {
		return err
	}
	own, via := b.Addr6(l.Addr.Addr()), b.Addr6(gateway)
	if err := ensureAddress6(in, eth, netip.PrefixFrom(own, own.BitLen()), x); err != nil {
		return err
	}
	what, index := "local network: container "+own.String(), eth.Attrs().Index
	udp := slices.DeleteFunc(slices.Clone(l.Ports6), func(p runtime.PortBinding) bool { return p.Protocol != "udp" })
	targets := make([]uint16, 0, len(udp))
	for _, p := range udp {
		targets = append(targets, p.ContainerPort)
	}
	return errors.Join(
		kernel.EnsureNeighbour(in.Handle, index, via, kernel.LocalMAC(gateway), x, "%s: the next hop of replies is missing", what),
		ensureReplyRoute(in.Handle, index, via, x, what), ensureReplyRule(in.Handle, own, x, what),
		kernel.EnsureUDPReplyRules(in.Handle, replyRoutes, targets, x, what))
}

// ensureAddress6 enables IPv6 on a link, with one address and no link-local one.
func ensureAddress6(in *kernel.Space, link netlink.Link, own netip.Prefix, x *kernel.Report) error {
	name := link.Attrs().Name
	have, err := kernel.Dump(func() ([]netlink.Addr, error) { return in.Handle.AddrList(link, netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", name, err)
	}
	there := slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(own.Addr().AsSlice()) })
	if there || !x.Add(kernel.KindLink, "local network: %s has no address %s", name, own) {
		return nil
	}
	const noLinkLocal = "1" // IN6_ADDR_GEN_MODE_NONE
	conf := "net/ipv6/conf/" + name
	err = kernel.Within(in.NS, func() error {
		return kernel.Sysctls([2]string{conf + "/accept_ra", "0"}, [2]string{conf + "/addr_gen_mode", noLinkLocal},
			[2]string{conf + "/disable_ipv6", "0"})
	})
	if err == nil {
		err = in.Handle.AddrAdd(link, &netlink.Addr{IPNet: kernel.IPNet(own), Flags: unix.IFA_F_NODAD})
	}
	if err != nil {
		return fmt.Errorf("add address %s to %s: %w", own, name, err)
	}
	return nil
}

func ensureReplyRoute(h *netlink.Handle, index int, via netip.Addr, x *kernel.Report, what string) error {
	want := &netlink.Route{LinkIndex: index, Gw: via.AsSlice(), Table: replyRoutes, Flags: int(netlink.FLAG_ONLINK)}
	routes, err := kernel.Dump(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(netlink.FAMILY_V6, want, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF|netlink.RT_FILTER_GW)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	if len(routes) > 0 || !x.Add(kernel.KindLink, "%s: the route for replies is missing", what) {
		return nil
	}
	if err := h.RouteReplace(want); err != nil {
		return fmt.Errorf("add the route for replies: %w", err)
	}
	return nil
}

// ensureReplyRule selects replyRoutes for packets from the address own.
func ensureReplyRule(h *netlink.Handle, own netip.Addr, x *kernel.Report, what string) error {
	have, err := kernel.Dump(func() ([]netlink.Rule, error) { return h.RuleList(netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("list routing rules: %w", err)
	}
	there := slices.ContainsFunc(have, func(r netlink.Rule) bool { return r.Src != nil && r.Src.IP.Equal(own.AsSlice()) })
	if there || !x.Add(kernel.KindLink, "%s: the rule for replies is missing", what) {
		return nil
	}
	r := netlink.NewRule()
	r.Family, r.Priority, r.Table, r.Src = netlink.FAMILY_V6, replyRoutes, replyRoutes, kernel.Single(own)
	if err := h.RuleAdd(r); err != nil {
		return fmt.Errorf("add the routing rule for replies: %w", err)
	}
	return nil
}

// connect6 serves the IPv6 ports of a link that has just been connected.
func (b *Bridge) connect6(l Link, gateway netip.Addr, mtu int) error {
	if len(l.Ports6) == 0 {
		return nil
	}
	links := append(slices.DeleteFunc(b.links6, func(o Link) bool { return o.Addr == l.Addr }), l)
	slices.SortFunc(links, func(x, y Link) int { return cmp.Compare(x.Path, y.Path) }) // as in a Plan
	if b.setLinks6(links, mtu); !b.ServesIPv6() {
		return nil
	}
	x := &kernel.Report{Repair: true}
	return errors.Join(b.ensureLink6(l, gateway, x), b.ensureIPv6(gateway, x))
}

// unpublish6 stops forwarding IPv6 clients to some ports of a container.
func (b *Bridge) unpublish6(p Published) error {
	i := slices.IndexFunc(b.links6, func(l Link) bool { return l.Addr.Addr() == p.Addr })
	if i < 0 {
		return nil
	}
	gone := map[runtime.PortBinding]bool{}
	for _, port := range p.Ports {
		gone[port] = true
	}
	l := &b.links6[i]
	l.Ports6 = slices.DeleteFunc(slices.Clone(l.Ports6), func(port runtime.PortBinding) bool { return gone[port] })
	if len(l.Ports6) == 0 {
		b.links6 = slices.Delete(b.links6, i, i+1)
	}
	x := &kernel.Report{Repair: true}
	if !b.ServesIPv6() {
		return b.ensureOnlyIPv4(x)
	}
	bridge, err := b.host.Handle.LinkByName(b.name)
	if err != nil {
		return b.ensureRules6(x) // the bridge was removed externally, with its neighbour entries
	}
	return errors.Join(b.ensureRules6(x), b.ensureNeighbours6(bridge, x))
}
