package dataplane

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// A service with several backends has a numbered slot for each in one map, and its rule draws a number. Backends keep
// their slots, so that replacing one of a hundred changes one element in each sandbox, and not all of them.

// backendMap returns the map from a VIP and a slot to a backend.
func backendMap(t *nftables.Table) *nft.Set {
	addr := nftables.TypeIPAddr
	if t.Family == nftables.TableFamilyIPv6 {
		addr = nftables.TypeIP6Addr
	}
	return &nft.Set{Set: &nftables.Set{
		Table: t, Name: "backends", IsMap: true, Concatenation: true, DataType: addr,
		KeyType: nftables.MustConcatSetType(addr, nftables.TypeMark),
	}}
}

func slotKey(vip netip.Addr, slot int) []byte {
	return append(vip.AsSlice(), binaryutil.NativeEndian.PutUint32(uint32(slot))...)
}

// slots returns the backends of a service that are in the map. A single one is not.
func slots(b netplan.Balance) []netip.Addr {
	if len(b.Backends) < 2 {
		return nil
	}
	return b.Backends
}

// backendElements returns the elements of b's slots, without those that except has too.
func backendElements(b, except netplan.Balance) (out []nftables.SetElement) {
	others := slots(except)
	for i, a := range slots(b) {
		if i >= len(others) || others[i] != a {
			out = append(out, nftables.SetElement{Key: slotKey(b.VIP, i), Val: a.AsSlice()})
		}
	}
	return out
}

// serviceChain returns the chain that translates a VIP. Its last rule leads to the first backend. It also takes a
// packet that has drawn a slot while a transaction was removing that.
func serviceChain(t *nftables.Table, b netplan.Balance) *nft.Chain {
	ch := &nft.Chain{Chain: &nftables.Chain{Name: chainOf(b.VIP), Table: t}}
	if n := len(slots(b)); n > 0 {
		vip := nft.Destination(t.Family)
		ch.Rules = append(ch.Rules, nft.Rule{Exprs: []expr.Any{
			vip, &expr.Numgen{Register: nft.Reg0 + vip.Len/4, Modulus: uint32(n), Type: unix.NFT_NG_RANDOM},
			&expr.Lookup{SourceRegister: nft.Reg0, DestRegister: nft.Reg0, IsDestRegSet: true, SetName: backendMap(t).Name},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(t.Family), RegAddrMin: nft.Reg0},
		}})
	}
	if len(b.Backends) > 0 {
		ch.Rules = append(ch.Rules, nft.ToBackend(b.Backends[:1], 0))
	}
	return ch
}

// keepSlots returns want, whose backends are sorted, with as many of them as possible in the slots that they have in had.
func keepSlots(had, want netplan.Balance) netplan.Balance {
	out, placed := make([]netip.Addr, len(want.Backends)), make([]bool, len(want.Backends))
	for slot, a := range had.Backends[:min(len(had.Backends), len(out))] {
		if i, stays := slices.BinarySearchFunc(want.Backends, a, netip.Addr.Compare); stays && !placed[i] {
			out[slot], placed[i] = a, true
		}
	}
	next := 0
	for slot := range out {
		for ; !out[slot].IsValid(); next++ {
			if !placed[next] {
				out[slot] = want.Backends[next]
			}
		}
	}
	want.Backends = out
	return want
}

// changeSlots adds the operations that update the slots of one service to a transaction.
func changeSlots(c *nftables.Conn, had, want netplan.Balance) error {
	set := backendMap(&nftables.Table{Family: nft.Family(want.VIP), Name: vipTable}).Set
	_, err := nft.ChangeElements(c, set, backendElements(had, want), backendElements(want, had))
	return err
}

// adoptSlots takes the order of the backends from the rules that an earlier process has left, if there are any.
func (b *balancer) adoptSlots(ns netns.NsHandle) {
	b.slotsKnown = true
	inSlot := map[string]netip.Addr{}
	for _, w := range b.families() {
		c, err := nft.Open(ns)
		if err != nil {
			return // the rules are then rewritten
		}
		elements, _ := c.GetSetElements(backendMap(w.Rules.Table).Set) // missing in a new sandbox
		for _, e := range elements {
			inSlot[string(e.Key)], _ = netip.AddrFromSlice(e.Val)
		}
	}
	if len(inSlot) == 0 {
		return
	}
	for vip, v := range b.balances {
		var had netplan.Balance
		for slot := range v.Backends {
			had.Backends = append(had.Backends, inSlot[string(slotKey(vip, slot))])
		}
		v.Backends = slices.SortedFunc(slices.Values(v.Backends), netip.Addr.Compare)
		b.balances[vip] = keepSlots(had, v)
	}
	b.compile()
}
