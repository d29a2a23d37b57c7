package main

import (
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// bareRouter is the minimal setup between a client and a server on another host: a host that routes into plain VXLAN
// without any rules. It uses three consecutive host numbers on the LAN. The server is at 10.9.1.2.
func (l *netLab) bareRouter(first int) (client, entry, server netns.NsHandle, err error) {
	entry, server, err = l.plainVXLAN(first)
	if err != nil {
		return client, entry, server, err
	}
	client, err = l.host(first + 2)
	if err != nil {
		return client, entry, server, err
	}
	return client, entry, server, errors.Join(
		inNS(entry, func() error { return kernel.Sysctl("net/ipv4/ip_forward", "1") }),
		route(client, vxlanAddr(1), wireAddr(first).Addr()), route(server, wireAddr(first+2).Addr(), vxlanAddr(0)))
}

// bareEntry is a bareRouter with a minimal published port: one rule that forwards port 8080 to the server.
func (l *netLab) bareEntry(first int) (client, server netns.NsHandle, err error) {
	client, entry, server, err := l.bareRouter(first)
	if err != nil {
		return client, server, err
	}
	return client, server, forwardPort(nftables.ChainHookPrerouting, vxlanServer()).Write(entry)
}

// bareMesh is the least that has the structure of the routing mesh. The entry node forwards port 8080 to a namespace of
// its own, which forwards it to the server. That namespace and the server's, which tracks connections, are behind bridges.
func (l *netLab) bareMesh(first int) (client, server netns.NsHandle, err error) {
	entry, far, err := l.plainVXLAN(first)
	if err != nil {
		return client, server, err
	}
	client, err = l.host(first + 2)
	if err != nil {
		return client, server, err
	}
	server, err = l.contain(far, 1)
	if err != nil {
		return client, server, err
	}
	mesh, err := l.contain(entry, 0)
	if err != nil {
		return client, server, err
	}
	outer, inner, from := netip.MustParsePrefix("10.9.2.1/24"), netip.MustParsePrefix("10.9.2.2/24"), wireAddr(first+2).Addr()
	forward := func() error { return kernel.Sysctl("net/ipv4/ip_forward", "1") }
	return client, server, errors.Join(
		inNS(entry, func() error {
			return netlink.LinkAdd(kernel.Veth(netlink.LinkAttrs{Name: "mesh", TxQLen: -1}, mesh, "host", nil))
		}),
		raise(entry, "mesh", outer), raise(mesh, "host", inner), inNS(entry, forward), inNS(mesh, forward),
		route(mesh, from, outer.Addr()), route(server, from, vxlanAddr(0)),
		forwardPort(nftables.ChainHookPrerouting, netip.AddrPortFrom(inner.Addr(), 8080)).Write(entry),
		forwardPort(nftables.ChainHookPrerouting, vxlanServer()).Write(mesh),
		forwardPort(nftables.ChainHookOutput, vxlanServer()).Write(server))
}

// forwardPort returns a table with one rule, which forwards port 8080.
func forwardPort(hook *nftables.ChainHook, to netip.AddrPort) *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "bare"}
	lead := nft.ToBackend([]netip.Addr{to.Addr()}, to.Port())
	lead.Exprs = slices.Concat(nft.Protocol(unix.IPPROTO_TCP), nft.DestinationPort(8080), lead.Exprs)
	return &nft.Ruleset{Table: t, Chains: []*nft.Chain{
		{Chain: nft.BaseChain(t, "nat", nftables.ChainTypeNAT, hook, nftables.ChainPriorityNATDest), Rules: []nft.Rule{lead}},
	}}
}

// bridgedVXLAN is plain VXLAN with its client and server in containers. With tracking, each container has one NAT rule,
// and so tracks its connections, as it must to reach a service's address.
func (l *netLab) bridgedVXLAN(first int, tracking bool) (client, server netns.NsHandle, err error) {
	var ends [2]netns.NsHandle
	ends[0], ends[1], err = l.plainVXLAN(first)
	if err != nil {
		return client, server, err
	}
	for i := range ends {
		ends[i], err = l.contain(ends[i], i)
		if err == nil && tracking {
			err = forwardPort(nftables.ChainHookOutput, vxlanServer()).Write(ends[i])
		}
		if err != nil {
			return client, server, err
		}
	}
	return ends[0], ends[1], nil
}

// contain moves one end of plain VXLAN into its own namespace, like a task, bridged to the VXLAN device of its host. It
// returns that namespace.
func (l *netLab) contain(host netns.NsHandle, end int) (netns.NsHandle, error) {
	ns, err := l.namespace()
	if err != nil {
		return ns, err
	}
	addr := netip.PrefixFrom(vxlanAddr(end), 24)
	if err := pair(host, "task", netip.Prefix{}, ns, addr); err != nil {
		return ns, err
	}
	err = inNS(host, func() error {
		bridge := &netlink.Bridge{LinkAttrs: netlink.NewLinkAttrs()}
		bridge.Name, bridge.Flags = "br0", net.FlagUp
		if err := netlink.LinkAdd(bridge); err != nil {
			return err
		}
		return errors.Join(kernel.BridgesOnly(),
			netlink.AddrDel(named("vx0"), &netlink.Addr{IPNet: kernel.IPNet(addr)}),
			netlink.LinkSetMaster(named("vx0"), bridge), netlink.LinkSetMaster(named("task"), bridge))
	})
	return ns, errors.Join(err, inNS(ns, func() error { return netlink.LinkSetMTU(named("eth0"), 1450) }))
}

// named refers to a link by name in the current namespace.
func named(name string) netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: name}}
}

func route(in netns.NsHandle, to, via netip.Addr) error {
	return inNS(in, func() error { return netlink.RouteAdd(&netlink.Route{Dst: kernel.Single(to), Gw: via.AsSlice()}) })
}

// vxlanAddr is the address of one end of plain VXLAN, 0 or 1.
func vxlanAddr(end int) netip.Addr { return netip.AddrFrom4([4]byte{10, 9, 1, byte(1 + end)}) }

// vxlanServer is where the server behind plain VXLAN listens.
func vxlanServer() netip.AddrPort { return netip.AddrPortFrom(vxlanAddr(1), 80) }

// plainVeth is two namespaces joined by a pair of links.
func (l *netLab) plainVeth() (left, right netns.NsHandle, err error) {
	left, err = l.namespace()
	if err != nil {
		return left, right, err
	}
	right, err = l.namespace()
	if err != nil {
		return left, right, err
	}
	return left, right, pair(left, "eth0", netip.MustParsePrefix("10.9.0.1/24"), right, netip.MustParsePrefix("10.9.0.2/24"))
}

// plainVXLAN is two consecutive hosts on the LAN with a VXLAN device each.
func (l *netLab) plainVXLAN(first int) (near, far netns.NsHandle, err error) {
	ends := []netns.NsHandle{near, far}
	for i := range ends {
		ends[i], err = l.host(first + i)
		if err != nil {
			return near, far, err
		}
		err = inNS(ends[i], func() error {
			attrs := netlink.NewLinkAttrs()
			attrs.Name, attrs.MTU = "vx0", 1450
			return netlink.LinkAdd(&netlink.Vxlan{
				LinkAttrs: attrs, VxlanId: 77, Port: 4789, SrcAddr: wireAddr(first + i).Addr().AsSlice(),
				Group: wireAddr(first + 1 - i).Addr().AsSlice(),
			})
		})
		if err == nil {
			err = raise(ends[i], "vx0", netip.PrefixFrom(vxlanAddr(i), 24))
		}
		if err != nil {
			return near, far, err
		}
	}
	return ends[0], ends[1], nil
}
