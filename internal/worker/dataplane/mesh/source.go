package mesh

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// A task sees the addresses of its clients at published ports, and replies to each through the client's entry node.
// The rules need no list of nodes: the MAC address of a node's ingress link is 02:42 followed by the node's address in
// the ingress network, and that address becomes the connection's mark. docs/decisions explains why this is safe.

// sourceTable is the table in the sandbox of a task in the ingress network.
const sourceTable = "skep_mesh"

// sourceRoutes is the routing table that routes replies back to the ingress network, and the priority of the rule
// that selects it.
const sourceRoutes = 91

// viaEntry is the next hop of all replies. No host has this address: the egress rule replaces its MAC address with
// that of the entry node.
//
//nolint:gochecknoglobals // constants in all but syntax
var (
	viaEntry  = netip.AddrFrom4([4]byte{169, 254, 91, 91})
	viaEntry6 = netip.MustParseAddr("fe80::5b5b")
	entryMAC  = net.HardwareAddr{0x02, 0x53, 0x5b, 0xff, 0xff, 0xff}
)

// Task describes a task's attachment to the ingress network.
type Task struct {
	Interface string       // its link to the ingress network
	Subnet    netip.Prefix // the subnet of its address there
	Local     netip.Addr   // its address in the local network, which is the source of its UDP replies
	// Subnet6 is the subnet of its IPv6 address; zero without one.
	Subnet6 netip.Prefix
	// UserNS is set if the task has a user namespace, which owns its network namespace.
	UserNS bool
}

// ReturnPath holds the rules and routes that a sandbox needs to preserve client addresses.
type ReturnPath struct {
	Task

	// UDPPorts are the ports from which the task replies to IPv6 clients.
	UDPPorts []uint16

	rules  nft.Watched
	rules6 nft.Watched
	egress nft.Watched
	index  int // of Interface; deleting the link also deletes the egress rules
}

// NewReturnPath returns an Answering for a task's sandbox.
func NewReturnPath(p Task) *ReturnPath { return &ReturnPath{Task: p} }

// ProbeReturnPath tests the rules in ns, which must be a scratch namespace.
func ProbeReturnPath(ns netns.NsHandle) error {
	s := NewReturnPath(Task{Interface: "lo", Subnet: netip.MustParsePrefix("10.0.0.0/24"), Local: netip.MustParseAddr("10.0.0.1")})
	return errors.Join(sourceRules(nftables.TableFamilyIPv4, s).Write(ns), egressRules(s.Interface).Write(ns))
}

// sourceRules returns the rules of one sandbox. They recognize traffic that entered at another node by its source
// outside the ingress network and by that node's MAC address, and mark the connection with the node's address so that
// replies return through it.
//
// The conntrack zone separates connections from the same client port through two entry nodes. A UDP reply gets the
// source address of the default route (Task.Local) before it is marked, so the request is DNATed to that address.
// The IPv6 rules omit that translation, and also use the node's IPv4 address as the mark.
func sourceRules(f nftables.TableFamily, s *ReturnPath) *nft.Ruleset {
	t := &nftables.Table{Family: f, Name: sourceTable}
	mask, net4 := nft.Mask(s.Subnet), s.Subnet.Masked().Addr().As4()
	inSubnet := []expr.Any{
		&expr.Bitwise{SourceRegister: nft.Reg0, DestRegister: nft.Reg0, Len: 4, Mask: mask, Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: net4[:]},
	}
	hardware := func(offset, length uint32) expr.Any {
		return &expr.Payload{DestRegister: nft.Reg0, Base: expr.PayloadBaseLLHeader, Offset: offset, Len: length}
	}
	inside := s.Subnet.Masked()
	if f == nftables.TableFamilyIPv6 {
		inside = s.Subnet6.Masked()
	}
	came := slices.Concat(
		nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, s.Interface), nft.NotFrom(inside),
		[]expr.Any{hardware(6, 2), &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte{0x02, 0x42}}, hardware(8, 4)}, inSubnet)
	direction := func(d byte) []expr.Any {
		return []expr.Any{
			&expr.Ct{Key: expr.CtKeyDIRECTION, Register: nft.Reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte{d}},
		}
	}
	marked := append([]expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: nft.Reg0}}, inSubnet...)
	const original, reply = 0, 1
	local := nft.ToBackend([]netip.Addr{s.Local}, 0)
	local.Exprs = slices.Concat(came, nft.Protocol(unix.IPPROTO_UDP), marked, local.Exprs)
	answer := nft.Rule{Exprs: slices.Concat(direction(reply), marked, []expr.Any{
		&expr.Ct{Key: expr.CtKeyMARK, Register: nft.Reg0},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: nft.Reg0, SourceRegister: true},
	})}
	raw, mangle := nftables.ChainPriorityRef(-300), nftables.ChainPriorityRef(-150)
	rules := &nft.Ruleset{Table: t, Chains: []*nft.Chain{
		{Chain: nft.BaseChain(t, "zone", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, raw), Rules: []nft.Rule{
			{Exprs: slices.Concat(came, []expr.Any{hardware(10, 2), nft.ZoneOfOriginal()})},
		}},
		{Chain: nft.BaseChain(t, "mark", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, mangle), Rules: []nft.Rule{
			{Exprs: slices.Concat(came, direction(original), []expr.Any{
				hardware(8, 4),
				&expr.Ct{Key: expr.CtKeyMARK, Register: nft.Reg0, SourceRegister: true},
				&expr.Meta{Key: expr.MetaKeyMARK, Register: nft.Reg0, SourceRegister: true},
			})},
			answer, // for replies from a server that the task forwards the port to
		}},
		{Chain: nft.BaseChain(t, "answer", nftables.ChainTypeRoute, nftables.ChainHookOutput, mangle), Rules: []nft.Rule{answer}},
	}}
	// The kernel performs NAT only if a NAT chain exists, even an empty one. NAT gives one of two connections with
	// identical reply tuples another port.
	nat := &nft.Chain{Chain: nft.BaseChain(t, "local", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nft.AfterOwnNAT())}
	if f == nftables.TableFamilyIPv4 {
		nat.Rules = append(nat.Rules, local)
	}
	rules.Chains = append(rules.Chains, nat)
	return rules
}

// egressRules returns the rule that replaces the destination entryMAC with the entry node's MAC address, which it
// derives from the packet's mark.
func egressRules(eth string) *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyNetdev, Name: sourceTable}
	ch := nft.BaseChain(t, "egress", nftables.ChainTypeFilter, nftables.ChainHookEgress, nftables.ChainPriorityFilter)
	ch.Device = eth
	to := []byte{0x02, 0x42}
	return &nft.Ruleset{Table: t, Chains: []*nft.Chain{{Chain: ch, Rules: []nft.Rule{{Exprs: []expr.Any{
		&expr.Payload{DestRegister: unix.NFT_REG_1, Base: expr.PayloadBaseLLHeader, Offset: 0, Len: 6},
		&expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: entryMAC},
		&expr.Immediate{Register: nft.Reg0, Data: to},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: nft.Reg0, Base: expr.PayloadBaseLLHeader, Offset: 0, Len: 2},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: nft.Reg0},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: nft.Reg0, Base: expr.PayloadBaseLLHeader, Offset: 2, Len: 4},
	}}}}}}
}

// Ensure creates or repairs the sandbox's rules, routes and sysctls.
func (s *ReturnPath) Ensure(ns netns.NsHandle, h *netlink.Handle, x *kernel.Report, what string) error {
	if s.rules.Rules == nil {
		s.rules.Want(sourceRules(nftables.TableFamilyIPv4, s))
		s.egress.Want(egressRules(s.Interface))
		if s.Subnet6.IsValid() {
			s.rules6.Want(sourceRules(nftables.TableFamilyIPv6, s))
		}
	}
	link, err := h.LinkByName(s.Interface)
	if err != nil {
		return nil //nolint:nilerr // already reported
	}
	if at := link.Attrs().Index; at != s.index {
		s.index = at
		s.egress.Recheck()
	}
	err = errors.Join(s.rules.Ensure(ns, x, what), s.ensureEgress(ns, h, link, x, what),
		s.ensureRoutes(h, netlink.FAMILY_V4, viaEntry, x, what))
	if s.Subnet6.IsValid() {
		err = errors.Join(err, s.rules6.Ensure(ns, x, what), s.ensureRoutes(h, netlink.FAMILY_V6, viaEntry6, x, what),
			kernel.EnsureUDPReplyRules(h, sourceRoutes, s.UDPPorts, x, what))
	}
	if err != nil || !x.Repair {
		return err
	}
	return kernel.Within(ns, func() error {
		err := errors.Join(
			kernel.Sysctl("net/ipv4/conf/"+s.Interface+"/src_valid_mark", "1"), // only marked packets are routed to clients through this link
			kernel.Sysctl("net/ipv4/tcp_fwmark_accept", "1"), kernel.Sysctl("net/ipv4/fwmark_reflect", "1"),
			// Before Linux 6.3, early demux would deliver a new connection to the socket that matched its port before
			// NAT changed the port.
			kernel.Sysctls([2]string{"net/ipv4/tcp_early_demux", "0"}, [2]string{"net/ipv4/udp_early_demux", "0"}))
		if s.Subnet6.IsValid() {
			err = errors.Join(err, kernel.Sysctl("net/ipv6/fwmark_reflect", "1"))
		}
		return err
	})
}

// ensureEgress creates or repairs what addresses replies to the entry node.
func (s *ReturnPath) ensureEgress(ns netns.NsHandle, h *netlink.Handle, link netlink.Link, x *kernel.Report, what string) error {
	if s.UserNS {
		return ensureEgressProgram(h, link, x, what)
	}
	return s.egress.Ensure(ns, x, what)
}

// ensureRules creates the routing rules for marked packets. Requests carry the mark as well, for the reverse path
// filter; the first rule routes those as usual, so that the task can forward them.
func (s *ReturnPath) ensureRules(h *netlink.Handle, family int, x *kernel.Report, what string) error {
	net4 := s.Subnet.Masked().Addr().As4()
	mark, mask := binary.NativeEndian.Uint32(net4[:]), binary.NativeEndian.Uint32(nft.Mask(s.Subnet))
	have, err := kernel.Dump(func() ([]netlink.Rule, error) { return h.RuleList(family) })
	if err != nil {
		return fmt.Errorf("list routing rules: %w", err)
	}
	for _, want := range []struct {
		name, from      string
		priority, table int
	}{{"requests", s.Interface, sourceRoutes - 1, unix.RT_TABLE_MAIN}, {"answers", "", sourceRoutes, sourceRoutes}} {
		there := slices.ContainsFunc(have, func(r netlink.Rule) bool {
			return r.Table == want.table && r.IifName == want.from && r.Mark == mark && r.Mask != nil && *r.Mask == mask
		})
		if there || !x.Add(kernel.KindLink, "%s: the rule for %s is missing", what, want.name) {
			continue
		}
		r := netlink.NewRule()
		r.Family, r.Priority, r.Table, r.IifName, r.Mark, r.Mask = family, want.priority, want.table, want.from, mark, &mask
		if err := h.RuleAdd(r); err != nil {
			return fmt.Errorf("add the routing rule for %s: %w", want.name, err)
		}
	}
	return nil
}

// ensureRoutes creates or repairs the routes of marked packets.
func (s *ReturnPath) ensureRoutes(h *netlink.Handle, family int, via netip.Addr, x *kernel.Report, what string) error {
	if err := s.ensureRules(h, family, x, what); err != nil {
		return err
	}
	want := &netlink.Route{LinkIndex: s.index, Gw: via.AsSlice(), Table: sourceRoutes, Flags: int(netlink.FLAG_ONLINK)}
	routes, err := kernel.Dump(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(family, want, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF|netlink.RT_FILTER_GW)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	if len(routes) == 0 && x.Add(kernel.KindLink, "%s: the route for replies is missing", what) {
		if err := h.RouteReplace(want); err != nil {
			return fmt.Errorf("add the route for replies: %w", err)
		}
	}
	return kernel.EnsureNeighbour(h, s.index, via, entryMAC, x, "%s: the next hop of replies is missing", what)
}
