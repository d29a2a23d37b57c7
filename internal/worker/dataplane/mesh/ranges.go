package mesh

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// The ports of a range share one chain, because the kernel's cost of a transaction grows with the number of chains.

func publishedElement(p netplan.Published) nftables.SetElement {
	return nftables.SetElement{
		Key:         nft.PortKey(p.Protocol, p.Published),
		VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: publishedChainName(p)},
	}
}

func publishedChainName(p netplan.Published) string {
	return fmt.Sprintf("port_%d_%d", p.Protocol, p.First)
}

// oneOfEachRange returns the first of some sorted ports in each range.
func oneOfEachRange(ports []netplan.Published) []netplan.Published {
	return slices.CompactFunc(slices.Clone(ports), func(a, b netplan.Published) bool { return a.Protocol == b.Protocol && a.First == b.First })
}

// publishedChain returns the chain that translates the range of a port to its backends. Without backends it is empty, so
// the traffic is refused as for a closed port.
func publishedChain(t *nftables.Table, p netplan.Published) *nft.Chain {
	ch := &nft.Chain{Chain: &nftables.Chain{Name: publishedChainName(p), Table: t}}
	backends := p.Backends
	if t.Family == nftables.TableFamilyIPv6 {
		backends = p.Backends6
	}
	byTarget := map[uint16][]netip.Addr{} // by the target of the range's first port
	for _, b := range backends {
		target := cmp.Or(p.Targets[b], p.Target) - (p.Published - p.First)
		byTarget[target] = append(byTarget[target], b)
	}
	left := len(backends)
	for _, target := range slices.Sorted(maps.Keys(byTarget)) {
		group := byTarget[target]
		r := nft.ToBackendRange(group, p.First, p.Last, target)
		if len(group) < left {
			r.Exprs = append(nft.Chance(len(group), left), r.Exprs...)
		}
		ch.Rules, left = append(ch.Rules, r), left-len(group)
	}
	return ch
}

// changeRanges adds the operations that replace some ranges by others to a transaction. Both lists are sorted.
func changeRanges(c *nftables.Conn, t *nftables.Table, before, after []netplan.Published) error {
	unused := map[string]bool{}
	for _, p := range oneOfEachRange(before) {
		unused[publishedChainName(p)] = true
		c.FlushChain(&nftables.Chain{Name: publishedChainName(p), Table: t})
	}
	for _, p := range oneOfEachRange(after) {
		ch := publishedChain(t, p)
		if !unused[ch.Name] {
			c.AddChain(ch.Chain)
		}
		delete(unused, ch.Name)
		for _, r := range ch.Rules {
			if err := r.Add(c, ch.Chain); err != nil {
				return err
			}
		}
	}
	had, want := elementsOf(before, publishedElement), elementsOf(after, publishedElement)
	if _, err := nft.ChangeElements(c, publishedSet(t).Set, had, want); err != nil {
		return err
	}
	for name := range unused {
		c.DelChain(&nftables.Chain{Name: name, Table: t})
	}
	return nil
}

func elementsOf(ports []netplan.Published, element func(netplan.Published) nftables.SetElement) []nftables.SetElement {
	out := make([]nftables.SetElement, len(ports))
	for i, p := range ports {
		out[i] = element(p)
	}
	return out
}

func byPort(ports []netplan.Published) map[meshPort]netplan.Published {
	out := make(map[meshPort]netplan.Published, len(ports))
	for _, p := range ports {
		out[meshPortOf(p)] = p
	}
	return out
}
