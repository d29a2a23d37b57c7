package firewall

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// Port is where traffic of the swarm itself, or for its HTTPS router, arrives at a node.
type Port struct {
	Protocol byte
	Number   uint16 // zero for ESP
	// Public is set for the port of cluster management. It is opened for every address, because nodes that join are not
	// known yet, and it requires TLS. So are the WireGuard ports of a swarm that spans the Internet, where NAT decides
	// the source of a packet. The others are opened for known nodes only: VXLAN authenticates nothing.
	Public bool
	// Clients is set, with Public, for a port of the HTTPS router. Its packets come from clients, not from nodes.
	Clients bool
}

// String returns the port as in "4789/udp", or "esp".
func (p Port) String() string {
	switch p.Protocol {
	case unix.IPPROTO_ESP:
		return "esp"
	case unix.IPPROTO_TCP:
		return fmt.Sprint(p.Number, "/tcp")
	}
	return fmt.Sprint(p.Number, "/udp")
}

// inputMark is the comment of Skep's rules in others' input chains.
func (o *Others) inputMark() string { return o.mark + "-nodes" }

// arrivals returns the packets that the machine has to accept from other nodes.
func (o *Others) arrivals(w Traffic, outside string) []testPacket {
	link, own := o.dataLink(w.Addr, outside)
	if !own.IsValid() {
		return nil
	}
	neighbour := own.Addr().Next()
	if !own.Contains(neighbour.Next()) {
		neighbour = own.Addr().Prev()
	}
	var out []testPacket
	for _, port := range w.Ports {
		if port.Clients {
			out = append(out, o.fromClients(port, w.Proxies, outside)...)
			continue
		}
		p := testPacket{in: link.Name, inIndex: link.Index, dst: own.Addr(), state: expr.CtStateBitNEW, port: port}
		for _, peer := range w.Peers {
			p.src = peer
			if peer.Is4() == p.dst.Is4() {
				out = append(out, p)
			}
		}
		if port.Public || len(w.Peers) == 0 {
			p.src, p.standIn = neighbour, true
			out = append(out, p)
		}
	}
	return out
}

// fromClients returns a packet to a port of the router for each address family of the uplink. It comes from a trusted
// proxy if there are any, because a firewall may rightly admit nothing else.
func (o *Others) fromClients(port Port, proxies []netip.Addr, outside string) []testPacket {
	link, err := o.host.Handle.LinkByName(outside)
	if err != nil {
		return nil // without an uplink, nothing arrives
	}
	addrs, _ := kernel.Dump(func() ([]netlink.Addr, error) { return o.host.Handle.AddrList(link, netlink.FAMILY_ALL) })
	sources := proxies
	if len(sources) == 0 {
		anywhere, anywhere6 := restOfWorld()
		sources = []netip.Addr{anywhere, anywhere6}
	}
	var out []testPacket
	for _, a := range addrs {
		own, _ := netip.AddrFromSlice(a.IP)
		own = own.Unmap()
		i := slices.IndexFunc(sources, func(src netip.Addr) bool { return src.Is4() == own.Is4() })
		if i >= 0 && own.IsGlobalUnicast() && !slices.ContainsFunc(out, func(p testPacket) bool { return p.src == sources[i] }) {
			out = append(out, testPacket{
				in: outside, inIndex: link.Attrs().Index, src: sources[i], dst: own, state: expr.CtStateBitNEW, port: port,
			})
		}
	}
	return out
}

// dataLink returns the link that has an address, and the address with its network. If no link has it, it returns the
// link called outside and its first address.
func (o *Others) dataLink(addr netip.Addr, outside string) (link netlink.LinkAttrs, own netip.Prefix) {
	// Without any address, nothing arrives.
	addrs, _ := kernel.Dump(func() ([]netlink.Addr, error) { return o.host.Handle.AddrList(nil, netlink.FAMILY_ALL) })
	for _, a := range addrs {
		ip, _ := netip.AddrFromSlice(a.IP)
		ip = ip.Unmap()
		if ip != addr && (a.Label != outside || own.IsValid()) {
			continue
		}
		if l, err := o.host.Handle.LinkByIndex(a.LinkIndex); err == nil {
			bits, _ := a.Mask.Size()
			link, own = *l.Attrs(), netip.PrefixFrom(ip, bits)
		}
	}
	return link, own
}

// admit returns the rule that accepts a packet to the host. In an iptables table it matches the port with an xtables
// extension, because iptables before 1.8.8 rejects a table that matches it natively.
func admit(p testPacket, base *nftables.Chain) []nft.Rule {
	var match []expr.Any
	if !p.port.Public {
		source := &expr.Payload{DestRegister: unix.NFT_REG_1, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4}
		if p.src.Is6() {
			source.Offset, source.Len = 8, 16
		}
		match = []expr.Any{source, &expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: p.src.AsSlice()}}
		if base.Table.Family == nftables.TableFamilyINet {
			match = append(metaIs(expr.MetaKeyNFPROTO, byte(nft.Family(p.src))), match...)
		}
	}
	match = append(match, metaIs(expr.MetaKeyL4PROTO, p.port.Protocol)...)
	all, port := [2]uint16{0, math.MaxUint16}, [2]uint16{p.port.Number, p.port.Number}
	switch {
	case p.port.Number == 0:
	case base.Name != "INPUT" || base.Table.Family == nftables.TableFamilyINet:
		match = append(match, nft.DestinationPort(p.port.Number)...)
	case p.port.Protocol == unix.IPPROTO_TCP:
		match = append(match, &expr.Match{Name: "tcp", Info: &xt.Tcp{SrcPorts: all, DstPorts: port}})
	default:
		match = append(match, &expr.Match{Name: "udp", Info: &xt.Udp{SrcPorts: all, DstPorts: port}})
	}
	return []nft.Rule{{Exprs: append(match, accept()...)}}
}

func metaIs(key expr.MetaKey, value byte) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: key, Register: unix.NFT_REG_1}, &expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: []byte{value}},
	}
}

// closeUnused removes Skep's input rules for nodes and ports that the swarm no longer has.
func (o *Others) closeUnused(f *foreign, arrivals []testPacket) error {
	rules, err := f.marked(o.inputMark())
	for _, r := range rules {
		used := slices.ContainsFunc(arrivals, func(p testPacket) bool { return p.opens() && f.evaluate(r, p).Kind == expr.VerdictAccept })
		if !used {
			err = errors.Join(err, f.c.DelRule(r))
		}
	}
	err = errors.Join(err, f.c.Flush())
	if err != nil {
		return fmt.Errorf("remove rules from other firewalls: %w", err)
	}
	return nil
}

// opens reports whether a rule may be added for a packet.
func (p testPacket) opens() bool { return !p.standIn || p.port.Public }

// firewalldCommand returns the command with which firewalld accepts containers' packets, and the swarm's ports in a zone.
func (o *Others) firewalldCommand(zone string, ports []Port) string {
	var open strings.Builder
	if zone != "" {
		open.WriteString(" --zone=" + zone)
	}
	for _, p := range ports {
		if p.Number == 0 {
			open.WriteString(" --add-protocol=" + p.String())
		} else {
			open.WriteString(" --add-port=" + p.String())
		}
	}
	return fmt.Sprintf("firewall-cmd --permanent --zone=trusted --add-interface=%s --add-interface=%s && firewall-cmd --permanent%s && "+
		"firewall-cmd --reload",
		o.bridge, o.mesh, &open)
}
