package nft

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Family returns the family of tables that see packets to an address.
func Family(a netip.Addr) nftables.TableFamily {
	if a.Is4() {
		return nftables.TableFamilyIPv4
	}
	return nftables.TableFamilyIPv6
}

// Destination loads the destination address of a packet.
func Destination(f nftables.TableFamily) *expr.Payload {
	p := &expr.Payload{DestRegister: Reg0, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 4}
	if f == nftables.TableFamilyIPv6 {
		p.Offset, p.Len = 24, 16
	}
	return p
}

// Source loads the source address of a packet.
func Source(f nftables.TableFamily) *expr.Payload {
	p := Destination(f)
	p.Offset -= p.Len
	return p
}

// Protocol matches a transport protocol by its number.
func Protocol(p byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: Reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: Reg0, Data: []byte{p}}}
}

// DestinationPort matches packets to a port of any transport protocol.
func DestinationPort(port uint16) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: Reg0, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg0, Data: binary.BigEndian.AppendUint16(nil, port)},
	}
}

// ToLocal matches packets to an address of this host.
func ToLocal() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: Reg0, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg0, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// BaseChain returns a chain that the kernel calls at a hook, and that accepts what no rule decides.
func BaseChain(
	t *nftables.Table, name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority,
) *nftables.Chain {
	accept := nftables.ChainPolicyAccept
	return &nftables.Chain{Name: name, Table: t, Type: kind, Hooknum: hook, Priority: priority, Policy: &accept}
}

// ToBackend returns the rule that DNATs a flow to a random backend, and to port unless that is zero. It is used for
// VIPs, published ports, client address preservation and the resolver.
func ToBackend(backends []netip.Addr, port uint16) Rule {
	var r Rule
	f := Family(backends[0])
	if len(backends) == 1 {
		r.Exprs = append(r.Exprs, &expr.Immediate{Register: Reg0, Data: backends[0].AsSlice()})
	} else {
		r.Exprs = append(r.Exprs,
			&expr.Numgen{Register: Reg0, Modulus: uint32(len(backends)), Type: unix.NFT_NG_RANDOM},
			&expr.Lookup{SourceRegister: Reg0, DestRegister: Reg0, IsDestRegSet: true})
		for i, b := range backends {
			r.Choices = append(r.Choices, nftables.SetElement{Key: binaryutil.NativeEndian.PutUint32(uint32(i)), Val: b.AsSlice()})
		}
	}
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f), RegAddrMin: Reg0}
	if port != 0 {
		r.Exprs = append(r.Exprs, &expr.Immediate{Register: reg4, Data: binary.BigEndian.AppendUint16(nil, port)})
		nat.RegProtoMin, nat.Specified = reg4, true
	}
	r.Exprs = append(r.Exprs, nat)
	return r
}

// ToBackendRange is ToBackend for the consecutive ports first to last, whose targets begin at target.
func ToBackendRange(backends []netip.Addr, first, last, target uint16) Rule {
	if first == last {
		return ToBackend(backends, target)
	}
	if first == target {
		return ToBackend(backends, 0)
	}
	r := ToBackend(backends, target)
	for i := range int(last-first) + 1 {
		r.Ports = append(r.Ports, nftables.SetElement{
			Key: binary.BigEndian.AppendUint16(nil, first+uint16(i)), Val: binary.BigEndian.AppendUint16(nil, target+uint16(i)),
		})
	}
	loadPort := len(r.Exprs) - 2
	r.Exprs = slices.Replace[[]expr.Any, expr.Any](r.Exprs, loadPort, loadPort+1,
		&expr.Payload{DestRegister: reg4, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Lookup{SourceRegister: reg4, DestRegister: reg4, IsDestRegSet: true})
	return r
}

// Chance matches n out of total packets, at random.
func Chance(n, total int) []expr.Any {
	return []expr.Any{
		&expr.Numgen{Register: Reg0, Modulus: uint32(total), Type: unix.NFT_NG_RANDOM},
		&expr.Byteorder{SourceRegister: Reg0, DestRegister: Reg0, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpLt, Register: Reg0, Data: binary.BigEndian.AppendUint32(nil, uint32(n))},
	}
}

// LinkNamed compares the name of a packet's link.
func LinkNamed(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	data := make([]byte, unix.IFNAMSIZ)
	copy(data, name)
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: data}}
}

// StatusDNAT is IPS_DST_NAT: the destination of a connection was rewritten.
const StatusDNAT = 1 << 5

// Translated matches flows whose destination was rewritten.
func Translated() []expr.Any { return destinationNAT(expr.CmpOpNeq) }

// Untranslated matches flows whose destination is the one that the client named.
func Untranslated() []expr.Any { return destinationNAT(expr.CmpOpEq) }

func destinationNAT(op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: Reg0, Key: expr.CtKeySTATUS},
		&expr.Bitwise{
			SourceRegister: Reg0, DestRegister: Reg0, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(StatusDNAT), Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: op, Register: Reg0, Data: make([]byte, 4)},
	}
}

// Drop counts a packet and drops it.
func Drop() []expr.Any {
	return []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}
}

// Mask returns the mask of a prefix in network byte order.
func Mask(p netip.Prefix) []byte { return net.CIDRMask(p.Bits(), p.Addr().BitLen()) }

// PortKey is a protocol and a port as the key of a set.
func PortKey(proto byte, port uint16) []byte {
	return append([]byte{proto, 0, 0, 0}, PadPort(port)...)
}

// PadPort is a port as a part of a key or value that has several.
func PadPort(port uint16) []byte {
	b := make([]byte, 4)
	binary.BigEndian.PutUint16(b, port)
	return b
}

// loopbackOf returns the addresses that never leave a machine.
func loopbackOf(f nftables.TableFamily) netip.Prefix {
	if f == nftables.TableFamilyIPv6 {
		return netip.PrefixFrom(netip.IPv6Loopback(), 128)
	}
	return netip.MustParsePrefix("127.0.0.0/8")
}

// NotLoopback matches packets whose destination is not a loopback address. Packets for one should never arrive on a
// link, but NAT runs before the kernel drops those that a neighbour forges, and would forward them to ports that are
// published for this host only.
func NotLoopback(f nftables.TableFamily) []expr.Any {
	return compareDestination(expr.CmpOpNeq, loopbackOf(f))
}

// LoopbackChain drops packets to or from loopback addresses that arrive on one of our links. The kernel accepts them
// there because the node's own loopback connections to published ports need route_localnet. Replies to those are
// translated after this chain. For IPv6, the kernel always drops such packets.
func LoopbackChain(t *nftables.Table, link string) *Chain {
	arrives := LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, link)
	p := loopbackOf(t.Family)
	return &Chain{
		Chain: BaseChain(t, "loopback", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw),
		Rules: []Rule{
			{Exprs: slices.Concat(arrives, compareDestination(expr.CmpOpEq, p), Drop())}, {Exprs: slices.Concat(arrives, From(p), Drop())},
		},
	}
}

// From matches packets whose source is in a prefix.
func From(p netip.Prefix) []expr.Any { return compareSource(expr.CmpOpEq, p) }

// To matches packets whose destination is in a prefix.
func To(p netip.Prefix) []expr.Any { return compareDestination(expr.CmpOpEq, p) }

// NotFrom matches packets whose source is outside a prefix.
func NotFrom(p netip.Prefix) []expr.Any { return compareSource(expr.CmpOpNeq, p) }

func compareSource(op expr.CmpOp, p netip.Prefix) []expr.Any {
	if p.Addr().Is6() {
		return compareAddress(op, 8, p)
	}
	return compareAddress(op, 12, p)
}

func compareDestination(op expr.CmpOp, p netip.Prefix) []expr.Any {
	if p.Addr().Is6() {
		return compareAddress(op, 24, p)
	}
	return compareAddress(op, 16, p)
}

// compareAddress compares the address at an offset of the packet's header.
func compareAddress(op expr.CmpOp, offset uint32, p netip.Prefix) []expr.Any {
	size := uint32(p.Addr().BitLen() / 8)
	return []expr.Any{
		&expr.Payload{DestRegister: Reg0, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Bitwise{SourceRegister: Reg0, DestRegister: Reg0, Len: size, Mask: Mask(p), Xor: make([]byte, size)},
		&expr.Cmp{Op: op, Register: Reg0, Data: p.Masked().Addr().AsSlice()},
	}
}

// NewFlow matches packets that start a connection.
func NewFlow() []expr.Any { return InState(expr.CtStateBitNEW) }

// InState matches packets whose connection is in one of some states.
func InState(states uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: Reg0, Key: expr.CtKeySTATE},
		&expr.Bitwise{SourceRegister: Reg0, DestRegister: Reg0, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(states), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: Reg0, Data: make([]byte, 4)},
	}
}

// Masquerade gives a packet the address of the link by which it leaves.
func Masquerade() []expr.Any { return []expr.Any{&expr.Masq{}} }

// ClampMSS returns the rules that lower the segment size of TCP connections forwarded to or from a link to what their
// routes carry. Such connections then work where ICMP is filtered.
func ClampMSS(link string) []Rule {
	const flagsAt, syn, optionMSS = 13, 0x02, 2
	var out []Rule
	for _, side := range []expr.MetaKey{expr.MetaKeyIIFNAME, expr.MetaKeyOIFNAME} {
		out = append(out, Rule{Exprs: slices.Concat(Protocol(unix.IPPROTO_TCP), []expr.Any{
			&expr.Payload{DestRegister: Reg0, Base: expr.PayloadBaseTransportHeader, Offset: flagsAt, Len: 1},
			&expr.Bitwise{SourceRegister: Reg0, DestRegister: Reg0, Len: 1, Mask: []byte{syn}, Xor: []byte{0}},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: Reg0, Data: []byte{0}},
		}, LinkNamed(side, expr.CmpOpEq, link), []expr.Any{
			&expr.Rt{Register: Reg0, Key: expr.RtTCPMSS},
			&expr.Byteorder{SourceRegister: Reg0, DestRegister: Reg0, Op: expr.ByteorderHton, Len: 2, Size: 2},
			&expr.Exthdr{SourceRegister: Reg0, Op: expr.ExthdrOpTcpopt, Type: optionMSS, Offset: 2, Len: 2},
		})})
	}
	return out
}

// NotSentToHost matches frames that were not addressed to this machine. In a bridge's forward hook it excludes the
// packets that br_netfilter has translated to a published port.
func NotSentToHost() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyPKTTYPE, Register: Reg0}, &expr.Cmp{Op: expr.CmpOpNeq, Register: Reg0, Data: []byte{unix.PACKET_HOST}},
	}
}

// AfterOwnNAT is the priority of a NAT chain in a container's namespace that lets the container's own rules go first.
func AfterOwnNAT() *nftables.ChainPriority {
	return new(*nftables.ChainPriorityNATDest + 10)
}
