// Package xfrm programs the kernel's IPsec for the VXLAN packets that nodes send each other: one
// association for each direction between two nodes, a policy that encrypts what goes to a node, and
// two policies that guard the UDP port.
//
// The package is stateless: a Handle reads and modifies kernel state for one namespace and one address family. It is
// not safe for concurrent use.
package xfrm

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

const (
	// Mark is the packet mark of VXLAN packets that await encryption; requestID ties policies to associations. Both
	// differ from Docker's, because a Docker Engine on the same host removes everything with its values when it starts.
	Mark      = 0xe50000
	requestID = 0x534b4550

	cipherName = "rfc4106(gcm(aes))"
	icvBits    = 64

	// replayWindow is the anti-replay window in packets, the largest that kernels support. Several CPUs send
	// concurrently, and the network may reorder packets.
	replayWindow = 4096

	// Priorities of our policies. Lower ones come first, and those of others are far above.
	priorityEncrypt = 1
	priorityGuard   = 2
)

// Counters are the sequence numbers of an association: the last sent, and the last received.
type Counters struct{ OSeq, OSeqHi, Seq, SeqHi uint32 }

// Handle is a connection to the kernel's IPsec in one namespace, for one address family.
type Handle struct {
	h      *netlink.Handle
	socket *nl.SocketHandle
	v6     bool
}

// Open returns a Handle, which callers close.
func Open(ns netns.NsHandle, v6 bool) (*Handle, error) {
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_XFRM)
	if err != nil {
		return nil, fmt.Errorf("open IPsec: %w", err)
	}
	socket, err := nl.GetNetlinkSocketAt(ns, netns.None(), unix.NETLINK_XFRM)
	if err != nil {
		h.Close()
		return nil, fmt.Errorf("open IPsec: %w", err)
	}
	return &Handle{h: h, socket: &nl.SocketHandle{Socket: socket}, v6: v6}, nil
}

// Close frees the handle; the kernel keeps what it was given.
func (x *Handle) Close() {
	x.h.Close()
	x.socket.Close()
}

func (x *Handle) family() int {
	if x.v6 {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}

// anywhere is every address of the family.
func (x *Handle) anywhere() *net.IPNet {
	if x.v6 {
		return kernel.IPNet(netip.PrefixFrom(netip.IPv6Unspecified(), 0))
	}
	return kernel.IPNet(netip.PrefixFrom(netip.IPv4Unspecified(), 0))
}

func (x *Handle) request(kind, flags int) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(kind, flags)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_XFRM: x.socket}
	return req
}

// Put creates an association whose sequence numbers resume from c.
func (x *Handle) Put(sa netplan.SA, c Counters) error {
	msg := &nl.XfrmUsersaInfo{Family: uint16(x.family()), Mode: uint8(netlink.XFRM_MODE_TRANSPORT), Reqid: requestID, Flags: nl.XFRM_STATE_ESN}
	msg.Id.Daddr.FromIP(sa.Dst.AsSlice())
	msg.Id.Proto, msg.Id.Spi = unix.IPPROTO_ESP, nl.Swap32(sa.SPI)
	msg.Saddr.FromIP(sa.Src.AsSlice())
	msg.Lft = nl.XfrmLifetimeCfg{
		SoftByteLimit: nl.XFRM_INF, HardByteLimit: nl.XFRM_INF, SoftPacketLimit: nl.XFRM_INF, HardPacketLimit: nl.XFRM_INF,
	}
	// The selector admits only VXLAN, whatever the peer sends.
	msg.Sel = nl.XfrmSelector{
		Family: uint16(x.family()), PrefixlenD: uint8(sa.Dst.BitLen()), PrefixlenS: uint8(sa.Src.BitLen()), Proto: unix.IPPROTO_UDP,
		Dport: nl.Swap16(netspec.ESPPort), DportMask: ^uint16(0),
	}
	msg.Sel.Daddr, msg.Sel.Saddr = msg.Id.Daddr, msg.Saddr
	req := x.request(nl.XFRM_MSG_NEWSA, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	req.AddData(msg)
	cipher := nl.XfrmAlgoAEAD{AlgKeyLen: netspec.ESPKeySize * 8, AlgICVLen: icvBits, AlgKey: sa.Key[:]}
	copy(cipher.AlgName[:], cipherName)
	req.AddData(nl.NewRtAttr(nl.XFRMA_ALG_AEAD, cipher.Serialize()))
	req.AddData(nl.NewRtAttr(nl.XFRMA_REPLAY_ESN_VAL, c.encode()))
	if _, err := req.Execute(unix.NETLINK_XFRM, 0); err != nil {
		return fmt.Errorf("make ESP association %#08x from %s to %s: %w", sa.SPI, sa.Src, sa.Dst, err)
	}
	return nil
}

// encode returns the counters in the kernel's format. All sequence numbers up to the last received are marked as seen,
// so that they cannot be replayed.
func (c Counters) encode() []byte {
	const words = replayWindow / 32
	out := (&nl.XfrmReplayStateEsn{
		BmpLen: words, OSeq: c.OSeq, OSeqHi: c.OSeqHi, Seq: c.Seq, SeqHi: c.SeqHi, ReplayWindow: replayWindow,
	}).Serialize()
	bitmap := make([]byte, words*4)
	if c.Seq != 0 || c.SeqHi != 0 {
		for i := range bitmap {
			bitmap[i] = 0xff
		}
	}
	return append(append([]byte(nil), out...), bitmap...)
}

func decodeCounters(b []byte) Counters {
	if len(b) < nl.SizeofXfrmReplayStateEsn {
		return Counters{}
	}
	word := func(i int) uint32 { return nl.NativeEndian().Uint32(b[4*i:]) }
	return Counters{OSeq: word(1), Seq: word(2), OSeqHi: word(3), SeqHi: word(4)}
}

// Look returns an association and its sequence numbers, or unix.ESRCH if it does not exist.
func (x *Handle) Look(id netplan.SAID) (netplan.SA, Counters, error) {
	msg := &nl.XfrmUsersaId{Spi: nl.Swap32(id.SPI), Family: uint16(x.family()), Proto: unix.IPPROTO_ESP}
	msg.Daddr.FromIP(id.Dst.AsSlice())
	req := x.request(nl.XFRM_MSG_GETSA, 0)
	req.AddData(msg)
	messages, err := req.Execute(unix.NETLINK_XFRM, nl.XFRM_MSG_NEWSA)
	if err == nil && len(messages) == 0 {
		err = unix.ESRCH
	}
	if err != nil {
		return netplan.SA{}, Counters{}, fmt.Errorf("read ESP association %#08x to %s: %w", id.SPI, id.Dst, err)
	}
	sa, c, _ := readSA(messages[0])
	return sa, c, nil
}

// Remove deletes an association; one that is not there is no error.
func (x *Handle) Remove(sa netplan.SA) error {
	err := x.h.XfrmStateDel(&netlink.XfrmState{Src: sa.Src.AsSlice(), Dst: sa.Dst.AsSlice(), Proto: netlink.XFRM_PROTO_ESP, Spi: int(sa.SPI)})
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("remove ESP association %#08x to %s: %w", sa.SPI, sa.Dst, err)
	}
	return nil
}

// outboundPolicy returns the outbound policy that encrypts marked packets. There is one for each peer.
func (x *Handle) outboundPolicy(w netplan.ESPPolicy) *netlink.XfrmPolicy {
	return &netlink.XfrmPolicy{
		Src: kernel.Single(w.Src), Dst: kernel.Single(w.Dst), Proto: unix.IPPROTO_UDP, DstPort: netspec.ESPPort, Dir: netlink.XFRM_DIR_OUT,
		Priority: priorityEncrypt,
		Mark:     &netlink.XfrmMark{Value: Mark, Mask: ^uint32(0)},
		Tmpls: []netlink.XfrmPolicyTmpl{{
			Src: w.Src.AsSlice(), Dst: w.Dst.AsSlice(), Proto: netlink.XFRM_PROTO_ESP, Mode: netlink.XFRM_MODE_TRANSPORT, Spi: int(w.SPI),
			Reqid: requestID,
		}},
	}
}

// PutOutbound installs the policy that encrypts marked packets to a node.
func (x *Handle) PutOutbound(w netplan.ESPPolicy) error {
	if err := x.h.XfrmPolicyUpdate(x.outboundPolicy(w)); err != nil {
		return fmt.Errorf("encrypt to %s: %w", w.Dst, err)
	}
	return nil
}

// RemoveOutbound removes the policy added by PutOutbound. A missing policy is not an error.
func (x *Handle) RemoveOutbound(w netplan.ESPPolicy) error {
	if err := x.h.XfrmPolicyDel(x.outboundPolicy(w)); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("stop encrypting to %s: %w", w.Dst, err)
	}
	return nil
}

// Guards returns the policies that block unencrypted packets to the port, both outbound and inbound.
func (x *Handle) Guards() []*netlink.XfrmPolicy {
	zero := x.anywhere().IP
	block := &netlink.XfrmPolicy{
		Src: x.anywhere(), Dst: x.anywhere(), Proto: unix.IPPROTO_UDP, DstPort: netspec.ESPPort, Dir: netlink.XFRM_DIR_OUT,
		Priority: priorityGuard, Action: netlink.XFRM_POLICY_BLOCK,
	}
	require := &netlink.XfrmPolicy{
		Src: x.anywhere(), Dst: x.anywhere(), Proto: unix.IPPROTO_UDP, DstPort: netspec.ESPPort, Dir: netlink.XFRM_DIR_IN,
		Priority: priorityGuard,
		Tmpls: []netlink.XfrmPolicyTmpl{
			{Src: zero, Dst: zero, Proto: netlink.XFRM_PROTO_ESP, Mode: netlink.XFRM_MODE_TRANSPORT, Reqid: requestID},
		},
	}
	return []*netlink.XfrmPolicy{block, require}
}

// Observed is Skep's IPsec state in the kernel.
type Observed struct {
	netplan.ESP

	// Guards says which of Handle.Guards are there.
	Guards []bool
	// Others is set if there are similar associations or policies that belong to a node with another address.
	Others bool
}

// Observe returns Skep's IPsec state in the kernel for the node with the given addresses.
func (x *Handle) Observe(mine map[netip.Addr]bool) (Observed, error) {
	out := Observed{ESP: netplan.NewESP()}
	messages, err := kernel.Dump(func() ([][]byte, error) {
		return x.request(nl.XFRM_MSG_GETSA, unix.NLM_F_DUMP).Execute(unix.NETLINK_XFRM, nl.XFRM_MSG_NEWSA)
	})
	if err != nil {
		return out, fmt.Errorf("list ESP associations: %w", err)
	}
	for _, m := range messages {
		sa, _, ours := readSA(m)
		switch {
		case !ours || sa.Dst.Is6() != x.v6:
		case mine[sa.Src] || mine[sa.Dst]:
			out.SAs[sa.SAID] = sa
		default:
			out.Others = true
		}
	}
	policies, err := kernel.Dump(func() ([]netlink.XfrmPolicy, error) { return x.h.XfrmPolicyList(x.family()) })
	if err != nil {
		return out, fmt.Errorf("list IPsec policies: %w", err)
	}
	guards := x.Guards()
	out.Guards = make([]bool, len(guards))
	for _, p := range policies {
		for i, g := range guards {
			out.Guards[i] = out.Guards[i] || sameGuard(&p, g)
		}
		if p.Mark == nil || p.Mark.Value != Mark || p.Dir != netlink.XFRM_DIR_OUT || len(p.Tmpls) != 1 || p.Tmpls[0].Reqid != requestID {
			continue
		}
		w := netplan.ESPPolicy{Src: addrOf(p.Src.IP), SAID: netplan.SAID{Dst: addrOf(p.Dst.IP), SPI: uint32(p.Tmpls[0].Spi)}}
		if mine[w.Src] {
			out.Policies[w.Dst] = w
		} else {
			out.Others = true
		}
	}
	return out, nil
}

// PutGuard makes one of Guards.
func (x *Handle) PutGuard(g *netlink.XfrmPolicy) error {
	if err := x.h.XfrmPolicyUpdate(g); err != nil {
		return fmt.Errorf("guard UDP port %d: %w", g.DstPort, err)
	}
	return nil
}

// RemoveGuard removes one of Guards.
func (x *Handle) RemoveGuard(g *netlink.XfrmPolicy) error {
	if err := x.h.XfrmPolicyDel(g); err != nil {
		return fmt.Errorf("stop guarding UDP port %d: %w", g.DstPort, err)
	}
	return nil
}

func sameGuard(have, want *netlink.XfrmPolicy) bool {
	if have.Dir != want.Dir || have.Action != want.Action || have.Priority != want.Priority || have.Proto != want.Proto || have.Mark != nil ||
		have.DstPort != want.DstPort || have.SrcPort != 0 || have.Dst.String() != want.Dst.String() || have.Src.String() != want.Src.String() {
		return false
	}
	if len(have.Tmpls) != len(want.Tmpls) {
		return false
	}
	for i, t := range have.Tmpls {
		w := want.Tmpls[i]
		if t.Proto != w.Proto || t.Mode != w.Mode || t.Reqid != w.Reqid || t.Spi != w.Spi || t.Optional != 0 {
			return false
		}
	}
	return true
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// readSA parses an association from a netlink message, and reports whether it is one of ours.
func readSA(m []byte) (netplan.SA, Counters, bool) {
	var sa netplan.SA
	var c Counters
	if len(m) < nl.SizeofXfrmUsersaInfo {
		return sa, c, false
	}
	msg := nl.DeserializeXfrmUsersaInfo(m)
	if msg.Reqid != requestID || msg.Id.Proto != unix.IPPROTO_ESP || msg.Mode != uint8(netlink.XFRM_MODE_TRANSPORT) {
		return sa, c, false
	}
	sa.SPI, sa.Dst, sa.Src = nl.Swap32(msg.Id.Spi), familyAddr(msg.Id.Daddr, msg.Family), familyAddr(msg.Saddr, msg.Family)
	attrs, err := nl.ParseRouteAttr(m[nl.SizeofXfrmUsersaInfo:])
	if err != nil {
		return sa, c, false
	}
	const head = nl.SizeofXfrmAlgoAEAD
	for _, a := range attrs {
		switch {
		case a.Attr.Type == nl.XFRMA_ALG_AEAD && len(a.Value) >= head+netspec.ESPKeySize:
			sa.Key = netplan.ESPKey(a.Value[head : head+netspec.ESPKeySize])
		case a.Attr.Type == nl.XFRMA_REPLAY_ESN_VAL:
			c = decodeCounters(a.Value)
		}
	}
	return sa, c, true
}

func familyAddr(a nl.XfrmAddress, family uint16) netip.Addr {
	if family == netlink.FAMILY_V6 {
		return netip.AddrFrom16(a)
	}
	return netip.AddrFrom4([4]byte(a[:4]))
}
