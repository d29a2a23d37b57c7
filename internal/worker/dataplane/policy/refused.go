package policy

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

const (
	// remembered is how long a refusal is retained.
	remembered = time.Hour
	// maxRefused limits the recorded refusals. Beyond it, new ones are only counted.
	maxRefused = 4096
)

// refusedSet returns the set of a family's refusals. Its key is the receiver's link (or that of a spoofing sender),
// both addresses, the protocol and the port. For ICMP, the port holds type and code.
func refusedSet(t *nftables.Table, f family) *nftables.Set {
	return &nftables.Set{
		Table: t, Name: refused + f.digit, Dynamic: true, HasTimeout: true, Timeout: remembered, Size: maxRefused, Concatenation: true,
		KeyType: nftables.MustConcatSetType(nftables.TypeIFName, f.key, f.key, nftables.TypeInetProto, nftables.TypeInetService),
	}
}

// refuse adds the chain that drops and records denied packets.
func (b *builder) refuse() {
	for _, f := range families() {
		b.Sets = append(b.Sets, &nft.Set{Set: refusedSet(b.Table, f), Filled: true})
	}
	b.plain(refused, b.remember(expr.MetaKeyOIFNAME)...)
	b.plain(borrowed, b.remember(expr.MetaKeyIIFNAME)...)
}

func (b *builder) remember(link expr.MetaKey) []nft.Rule {
	const name = unix.IFNAMSIZ / 4 // registers
	// Multicast that kernels send on their own is not a connection attempt, so it is not recorded.
	four, six := load(expr.PayloadBaseNetworkHeader, 16, 1, nft.Reg0), load(expr.PayloadBaseNetworkHeader, 24, 1, nft.Reg0)
	rules := []nft.Rule{
		rule(ether(unix.ETH_P_IP), masked(expr.CmpOpEq, four, []byte{0xf0}, []byte{0xe0}), verdict(expr.VerdictDrop, "")),
		rule(ether(unix.ETH_P_IPV6), is(six, 0xff), verdict(expr.VerdictDrop, "")),
	}
	for _, f := range familiesOf(b.Table) {
		proto := nft.Reg0 + name + 2*f.size/4
		for _, icmp := range []bool{false, true} {
			which, offset := not, uint32(destinationPort)
			if icmp {
				which, offset = is, 0
			}
			rules = append(rules, rule(ether(f.ether), which(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: nft.Reg0}, f.icmp), []expr.Any{
				&expr.Meta{Key: link, Register: nft.Reg0}, f.source(nft.Reg0 + name), f.destination(nft.Reg0 + name + f.size/4),
				&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: proto}, load(expr.PayloadBaseTransportHeader, offset, 2, proto+1),
				&expr.Dynset{SrcRegKey: nft.Reg0, SetName: refused + f.digit, Operation: uint32(unix.NFT_DYNSET_OP_UPDATE), Exprs: []expr.Any{&expr.Counter{}}},
			}))
		}
	}
	return append(rules, rule(nft.Drop()))
}

// Refusal summarizes the denied packets from one sender to one port of one receiver.
type Refusal struct {
	// Link is the receiver's link, or that of a sender that spoofed its address.
	Link     string
	From, To netip.Addr
	// Protocol is the IP protocol. Port is the destination port, or the type and code for ICMP.
	Protocol uint8
	Port     uint16
	Packets  uint64
	// Ago is how long ago the last packet came.
	Ago time.Duration
}

// Refused lists the recent refusals of a namespace's table, in no particular order.
func Refused(ns netns.NsHandle, t *nftables.Table) ([]Refusal, error) {
	c, err := nft.Open(ns)
	if err != nil {
		return nil, err
	}
	var out []Refusal
	for _, f := range familiesOf(t) {
		elements, err := c.GetSetElements(refusedSet(t, f))
		if err != nil {
			return nil, fmt.Errorf("list what policies refused: %w", err)
		}
		for _, e := range elements {
			if len(e.Key) != int(unix.IFNAMSIZ+2*f.size+8) {
				continue
			}
			addrs, rest := e.Key[unix.IFNAMSIZ:], e.Key[unix.IFNAMSIZ+2*f.size:]
			r := Refusal{Link: unix.ByteSliceToString(e.Key[:unix.IFNAMSIZ]), Protocol: rest[0], Port: binary.BigEndian.Uint16(rest[4:]), Ago: remembered - e.Expires}
			r.From, _ = netip.AddrFromSlice(addrs[:f.size])
			r.To, _ = netip.AddrFromSlice(addrs[f.size : 2*f.size])
			if e.Counter != nil {
				r.Packets = e.Counter.Packets
			}
			out = append(out, r)
		}
	}
	return out, nil
}

// Count returns how many packets a namespace's table has refused since it was created.
func Count(ns netns.NsHandle, t *nftables.Table) (uint64, error) {
	c, err := nft.Open(ns)
	if err != nil {
		return 0, err
	}
	total := uint64(0)
	chains := []string{refused, borrowed}
	if len(familiesOf(t)) == 1 { // the host's IPv4 table has no chain for spoofed packets
		chains = chains[:1]
	}
	for _, name := range chains {
		rules, err := c.GetRules(t, &nftables.Chain{Name: name})
		if err != nil {
			return 0, fmt.Errorf("count what policies refused: %w", err)
		}
		for _, r := range rules {
			for _, e := range r.Exprs {
				if n, ok := e.(*expr.Counter); ok {
					total += n.Packets
				}
			}
		}
	}
	return total, nil
}
