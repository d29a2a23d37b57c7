package firewall

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// testPacket is a kind of packet that this machine has to forward for containers, or to accept from other nodes.
type testPacket struct {
	in, out  string // names of links
	src, dst netip.Addr
	state    uint32 // of its connection, as expr.CtStateBit…
	dnat     bool

	// The rest is set for packets to the machine itself.
	port    Port
	inIndex int
	// standIn is set if src is a placeholder for a node that may join.
	standIn bool
}

const (
	clientPort = 49152 // the source port of packets to the machine
	synFlag    = 0x02
)

// input reports whether the packet is for the machine itself.
func (p testPacket) input() bool { return p.port.Protocol != 0 }

func (p testPacket) protocol() byte { return cmp.Or(p.port.Protocol, unix.IPPROTO_TCP) }

// restOfWorld returns addresses, reserved for documentation, that stand for any outside host.
func restOfWorld() (v4, v6 netip.Addr) {
	return netip.MustParseAddr("192.0.2.99"), netip.MustParseAddr("2001:db8::99")
}

// testPackets returns the packets that must be accepted, with outside as the uplink.
func (o *Others) testPackets(w Traffic, outside string) []testPacket {
	anywhere, anywhere6 := restOfWorld()
	begin := []testPacket{
		{in: o.bridge, out: outside, src: w.Container, dst: anywhere},
		{in: outside, out: o.bridge, src: anywhere, dst: w.Container, dnat: true},
	}
	if w.Container6.IsValid() {
		begin = append(begin, testPacket{in: outside, out: o.bridge, src: anywhere6, dst: w.Container6, dnat: true})
	}
	if w.Mesh.IsValid() {
		begin = append(begin, testPacket{in: outside, out: o.mesh, src: anywhere, dst: w.Mesh, dnat: true})
	}
	if w.Mesh6.IsValid() {
		begin = append(begin, testPacket{in: outside, out: o.mesh, src: anywhere6, dst: w.Mesh6, dnat: true})
	}
	var all []testPacket
	for _, p := range begin {
		p.state = expr.CtStateBitNEW
		all = append(all, p)
		p.in, p.out, p.src, p.dst, p.state = p.out, p.in, p.dst, p.src, expr.CtStateBitESTABLISHED
		all = append(all, p)
	}
	return all
}

// fromNodes and toRouter follow the ports of packets to the machine.
const (
	fromNodes = " from other nodes"
	toRouter  = " to the HTTPS router"
)

// repliesText describes reply packets.
const repliesText = "replies to containers and their clients"

func (p testPacket) String() string {
	switch {
	case p.port.Clients:
		return p.port.String() + toRouter
	case p.input():
		return p.port.String() + fromNodes
	case p.dnat && p.state == expr.CtStateBitNEW:
		return "connections to published ports"
	case p.state == expr.CtStateBitNEW:
		return "connections of containers to other machines"
	}
	return repliesText
}

// header returns the packet's IP header, as far as rules look at it.
func (p testPacket) header() []byte {
	if p.src.Is6() {
		h := make([]byte, 40)
		h[0], h[6], h[7] = 0x60, p.protocol(), 64
		copy(h[8:], p.src.AsSlice())
		copy(h[24:], p.dst.AsSlice())
		return h
	}
	h := make([]byte, 20)
	h[0], h[8], h[9] = 0x45, 64, p.protocol()
	copy(h[12:], p.src.AsSlice())
	copy(h[16:], p.dst.AsSlice())
	return h
}

// payload returns a part of the packet, nil if that is not known.
func (p testPacket) payload(e *expr.Payload) []byte {
	var header []byte
	switch {
	case e.Base == expr.PayloadBaseNetworkHeader:
		header = p.header()
	case e.Base == expr.PayloadBaseTransportHeader && p.port.Number != 0:
		header = make([]byte, 20)
		binary.BigEndian.PutUint16(header, clientPort)
		binary.BigEndian.PutUint16(header[2:], p.port.Number)
		header[13] = synFlag
	}
	if int(e.Offset+e.Len) > len(header) {
		return nil
	}
	return header[e.Offset : e.Offset+e.Len]
}

// fib returns the answer to a lookup of the packet's route, nil if that is not known.
func (p testPacket) fib(e *expr.Fib) []byte {
	if p.input() && e.FlagDADDR && e.ResultADDRTYPE {
		return binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)
	}
	return nil
}

// meta returns a packet's metadata for key, or nil if it is unknown.
func (p testPacket) meta(key expr.MetaKey) []byte {
	link := func(name string) []byte { return append([]byte(name), make([]byte, unix.IFNAMSIZ-len(name))...) }
	switch key { //nolint:exhaustive // other keys are unknown
	case expr.MetaKeyIIFNAME:
		return link(p.in)
	case expr.MetaKeyOIFNAME:
		return link(p.out)
	case expr.MetaKeyIIF:
		return binaryutil.NativeEndian.PutUint32(uint32(p.inIndex))
	case expr.MetaKeyNFPROTO:
		return []byte{byte(nft.Family(p.src))}
	case expr.MetaKeyL4PROTO:
		return []byte{p.protocol()}
	case expr.MetaKeyPROTOCOL:
		if p.src.Is6() {
			return binary.BigEndian.AppendUint16(nil, unix.ETH_P_IPV6)
		}
		return binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP)
	}
	return nil
}

func (p testPacket) ct(key expr.CtKey) []byte {
	switch key { //nolint:exhaustive // other keys are unknown
	case expr.CtKeySTATE:
		return binaryutil.NativeEndian.PutUint32(p.state)
	case expr.CtKeySTATUS:
		status := uint32(0)
		if p.dnat {
			status = nft.StatusDNAT
		}
		return binaryutil.NativeEndian.PutUint32(status)
	}
	return nil
}

// matches reports whether an extension of iptables recognizes a packet.
func (p testPacket) matches(m *expr.Match) bool {
	switch info := m.Info.(type) {
	case *xt.Comment:
		return true
	case *xt.ConntrackMtinfo3:
		const dnat = 1 << 7 // XT_CONNTRACK_STATE_DNAT; the other bits are nftables'
		return info.MatchFlags&^uint16(xt.ConntrackStateAlias) == uint16(xt.ConntrackState) && info.InvertFlags == 0 &&
			(uint32(info.StateMask)&p.state != 0 || p.dnat && info.StateMask&dnat != 0)
	case *xt.AddrTypeV1:
		return p.input() && info.Source == 0 && info.Flags == 0 && info.Dest&uint16(xt.AddrTypeLocal) != 0
	case *xt.Tcp:
		return info.InvFlags == 0 && info.Option == 0 && info.FlagsMask&synFlag == info.FlagsCmp && p.matchesPort(info.SrcPorts, info.DstPorts)
	case *xt.Udp:
		return info.InvFlags == 0 && p.matchesPort(info.SrcPorts, info.DstPorts)
	case *xt.Unknown:
		return m.Name == "multiport" && m.Rev == 1 && p.matchesMultiport(*info)
	}
	return false
}

// matchesPort evaluates the port ranges of the extensions tcp and udp.
func (p testPacket) matchesPort(source, destination [2]uint16) bool {
	return p.input() && source[0] <= clientPort && clientPort <= source[1] && destination[0] <= p.port.Number &&
		p.port.Number <= destination[1]
}

// matchesMultiport evaluates revision 1 of the extension multiport: mode, count, 15 ports, 15 flags that make a port
// the start of a range, and the inversion.
func (p testPacket) matchesMultiport(info []byte) bool {
	const bySource, portsAt, rangesAt, invertAt, most = 0, 2, 32, 47, 15
	if !p.input() || len(info) <= invertAt || info[0] == bySource {
		return false
	}
	port := func(i int) uint16 { return binary.NativeEndian.Uint16(info[portsAt+2*i:]) }
	found := false
	for i := 0; i < min(int(info[1]), most); i++ {
		first := port(i)
		if info[rangesAt+i] != 0 {
			i++
		}
		found = found || first <= p.port.Number && p.port.Number <= port(i)
	}
	return found != (info[invertAt] != 0)
}

// acceptRules returns the rules that accept all traffic from or to links. They use only expressions that iptables
// understands, because it manages some of the tables that they are added to.
func acceptRules(links ...string) []nft.Rule {
	var out []nft.Rule
	for _, link := range links {
		for _, side := range []expr.MetaKey{expr.MetaKeyIIFNAME, expr.MetaKeyOIFNAME} {
			out = append(out, nft.Rule{Exprs: slices.Concat(nft.LinkNamed(side, expr.CmpOpEq, link), accept())})
		}
	}
	return out
}

func accept() []expr.Any { return []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictAccept}} }
