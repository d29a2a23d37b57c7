package mesh

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// boundSet is the host's set of the ports that are published at single addresses.
func boundSet(t *nftables.Table) *nft.Set {
	addr := nftables.TypeIPAddr
	if t.Family == nftables.TableFamilyIPv6 {
		addr = nftables.TypeIP6Addr
	}
	return &nft.Set{Set: &nftables.Set{
		Table: t, Name: "bound", Concatenation: true, KeyType: nftables.MustConcatSetType(addr, nftables.TypeInetProto, nftables.TypeInetService),
	}}
}

func boundElements(f nftables.TableFamily, p netplan.Published) []nftables.SetElement {
	var out []nftables.SetElement
	for _, a := range p.Addrs {
		if nft.Family(a) == f {
			out = append(out, nftables.SetElement{Key: append(a.AsSlice(), nft.PortKey(p.Protocol, p.Published)...)})
		}
	}
	return out
}

// boundIn matches packets to an address and port of the set.
func boundIn(set *nft.Set) []expr.Any {
	to := nft.Destination(set.Table.Family)
	return append([]expr.Any{to}, portIn(set, nft.Reg0+to.Len/4)...)
}

// rebinds reports whether a change adds, removes or moves a port that is bound to addresses.
func (m *Mesh) rebinds(p netplan.Published) bool {
	return !slices.Equal(m.ports[meshPortOf(p)].Addrs, p.Addrs)
}

// bindAddrs holds a port at some addresses, which the node need not have yet. This process relays what comes to ::1.
func (m *Mesh) bindAddrs(p meshPort, addrs []netip.Addr) (held []*local.Reservation, err error) {
	for _, a := range addrs {
		var relay netip.AddrPort
		if a == netip.IPv6Loopback() {
			relay = netip.AddrPortFrom(m.plan.Hop, p[1])
		}
		r, err := m.reserved.HoldAt(p.protocol(), netip.AddrPortFrom(a, p[1]), relay)
		if err != nil {
			return held, err
		}
		held = append(held, r)
	}
	return held, nil
}
