package policy

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

const (
	// refusalRetention is how long a refusal is retained.
	refusalRetention = time.Hour
	// maxRefused limits the recorded refusals. Beyond it, new ones are only counted.
	maxRefused = 4096
)

// refusedSet returns the set of a family's refusals. Its key is the receiver's link (or that of a spoofing sender),
// both addresses, the protocol and the port. For ICMP, the port holds type and code.
func refusedSet(t *nftables.Table, f family) *nftables.Set {
	return &nftables.Set{
		Table: t, Name: refused + f.digit, Dynamic: true, HasTimeout: true, Timeout: refusalRetention, Size: maxRefused, Concatenation: true,
		KeyType: nftables.MustConcatSetType(nftables.TypeIFName, f.key, f.key, nftables.TypeInetProto, nftables.TypeInetService),
	}
}

// refuse adds the chain that drops and records denied packets.
func (b *builder) refuse() {
	for _, f := range families() {
		b.Sets = append(b.Sets, &nft.Set{Set: refusedSet(b.Table, f), Filled: true})
	}
	b.plain(refused, b.record(expr.MetaKeyOIFNAME)...)
	b.plain(spoofed, b.record(expr.MetaKeyIIFNAME)...)
}

func (b *builder) record(link expr.MetaKey) []nft.Rule {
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
				&expr.Dynset{
					SrcRegKey: nft.Reg0, SetName: refused + f.digit, Operation: uint32(unix.NFT_DYNSET_OP_UPDATE), Exprs: []expr.Any{&expr.Counter{}},
				},
			}))
		}
	}
	return append(rules, rule(nft.Drop()))
}

// maxReported limits the result of Refused.
const maxReported = 200

// Refused returns the connections that policies recently denied, newest first. want supplies the names of endpoints in
// closed networks, and sender describes the container with an address in the local network.
func (e *Enforcer) Refused(want *netplan.State, sender func(netip.Addr) *skepv1.RefusedEnd) ([]*skepv1.RefusedConnection, error) {
	now := time.Now()
	var out []*skepv1.RefusedConnection
	add := func(r refusal, network string, from, to *skepv1.RefusedEnd) {
		out = append(out, &skepv1.RefusedConnection{
			NetworkId: network, From: from, To: to, Protocol: uint32(r.Protocol), Port: uint32(r.Port),
			Packets: r.Packets, Last: timestamppb.New(now.Add(-r.Ago)),
		})
	}
	var errs []error
	for f, g := range e.guarded {
		if g.rules.Rules == nil {
			continue
		}
		list, err := listRefusals(f.NS, g.rules.Rules.Table)
		errs = append(errs, err)
		for _, r := range list {
			if at := slices.IndexFunc(g.ports, func(p Port) bool { return p.Link == r.Link }); at >= 0 { // else the container is gone
				network := g.ports[at].Network
				add(r, network, want.End(network, r.From), want.End(network, r.To))
			}
		}
	}
	if rules := e.egress.packets.Rules; rules != nil {
		list, err := listRefusals(e.cfg.Host, rules.Table)
		errs = append(errs, err)
		for _, r := range list {
			add(r, "", sender(r.From), &skepv1.RefusedEnd{Address: r.To.String()})
		}
	}
	slices.SortFunc(out, func(a, b *skepv1.RefusedConnection) int {
		return cmp.Or(b.GetLast().AsTime().Compare(a.GetLast().AsTime()),
			cmp.Compare(a.GetTo().GetAddress(), b.GetTo().GetAddress()), cmp.Compare(a.GetPort(), b.GetPort()))
	})
	return out[:min(len(out), maxReported)], errors.Join(errs...)
}

// RefusedPackets returns how many packets policies have dropped since the rules were written.
func (e *Enforcer) RefusedPackets() uint64 {
	total := uint64(0)
	add := func(ns netns.NsHandle, rules *nft.Ruleset) {
		if rules == nil {
			return
		}
		if n, err := countRefused(ns, rules.Table); err == nil { // otherwise the next check reports the problem
			total += n
		}
	}
	for f, g := range e.guarded {
		add(f.NS, g.rules.Rules)
	}
	add(e.cfg.Host, e.egress.packets.Rules)
	return total
}

// refusal summarizes the denied packets from one sender to one port of one receiver.
type refusal struct {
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

// listRefusals lists the recent refusals of a namespace's table, in no particular order.
func listRefusals(ns netns.NsHandle, t *nftables.Table) ([]refusal, error) {
	c, err := nft.Open(ns)
	if err != nil {
		return nil, err
	}
	var out []refusal
	for _, f := range familiesOf(t) {
		elements, err := c.GetSetElements(refusedSet(t, f))
		if err != nil {
			return nil, fmt.Errorf("list denied connections: %w", err)
		}
		for _, e := range elements {
			if len(e.Key) != int(unix.IFNAMSIZ+2*f.size+8) {
				continue
			}
			addrs, rest := e.Key[unix.IFNAMSIZ:], e.Key[unix.IFNAMSIZ+2*f.size:]
			r := refusal{
				Link: unix.ByteSliceToString(e.Key[:unix.IFNAMSIZ]), Protocol: rest[0], Port: binary.BigEndian.Uint16(rest[4:]),
				Ago: refusalRetention - e.Expires,
			}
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

// countRefused returns how many packets a namespace's table has refused since it was created.
func countRefused(ns netns.NsHandle, t *nftables.Table) (uint64, error) {
	c, err := nft.Open(ns)
	if err != nil {
		return 0, err
	}
	total := uint64(0)
	chains := []string{refused, spoofed}
	if len(familiesOf(t)) == 1 { // the host's IPv4 table has no chain for spoofed packets
		chains = chains[:1]
	}
	for _, name := range chains {
		rules, err := c.GetRules(t, &nftables.Chain{Name: name})
		if err != nil {
			return 0, fmt.Errorf("count denied packets: %w", err)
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
