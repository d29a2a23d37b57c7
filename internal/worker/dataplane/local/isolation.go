package local

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// Links that with Isolated set are isolated bridge ports. With bridge-nf-call-iptables=1, however, the kernel bridges a
// packet that was translated to a published port instead of routing it, and drops it between isolated ports. So a link
// that publishes ports is not isolated: a filter drops the same frames, except those that were sent to the node.

// Device groups of the bridge's ports. They mark for the filter which links are isolated, and record how.
const (
	groupIsolated = 0x736b6500
	groupFiltered = groupIsolated | 1
)

// filterRules returns the filter's table.
func (b *Bridge) filterRules() *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyBridge, Name: b.name}
	word := binaryutil.NativeEndian.PutUint32
	apart := func(side expr.MetaKey) []expr.Any {
		return []expr.Any{
			&expr.Meta{Key: side, Register: nft.Reg0},
			&expr.Bitwise{SourceRegister: nft.Reg0, DestRegister: nft.Reg0, Len: 4, Mask: word(^uint32(1)), Xor: word(0)},
			&expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: word(groupIsolated)},
		}
	}
	return &nft.Ruleset{Table: t, Chains: []*nft.Chain{{
		Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
		Rules: []nft.Rule{{Exprs: slices.Concat(nft.NotSentToHost(), apart(expr.MetaKeyIIFGROUP), apart(expr.MetaKeyOIFGROUP), nft.Drop())}},
	}}}
}

// ensureFilter repairs the filter if a link needs it.
func (b *Bridge) ensureFilter(links []Link, x *kernel.Report) error {
	if b.filter.Rules == nil || !slices.ContainsFunc(links, func(l Link) bool { return l.Isolated && l.Publishes }) {
		return nil
	}
	return b.filter.Ensure(b.host.NS, x, "local network")
}

// groupOf returns the device group that a link needs, and installs the filter for the first link that needs it. If the
// kernel has no nftables for bridges, the link stays isolated.
func (b *Bridge) groupOf(l Link) uint32 {
	switch {
	case !l.Isolated:
		return 0
	case !l.Publishes || b.noFilter:
		return groupIsolated
	case b.filter.Rules == nil:
		rules := b.filterRules()
		b.noFilter = rules.Write(b.host.NS) != nil
		if b.noFilter {
			return groupIsolated
		}
		b.filter.Want(rules)
	}
	return groupFiltered
}

// ensureIsolation separates a container's port from those of other containers, or ends that.
func (b *Bridge) ensureIsolation(l Link, port netlink.Link, x *kernel.Report) error {
	group := b.groupOf(l)
	if port.Attrs().Group == group || !x.Add(kernel.KindLink, "local network: %s is not isolated as it should be", port.Attrs().Name) {
		return nil
	}
	h := b.host.Handle
	var err error
	if group == groupFiltered { // the filter may have been removed while no link needed it
		err = errors.Join(b.filter.Ensure(b.host.NS, &kernel.Report{Repair: true}, "local network"), h.LinkSetGroup(port, groupIsolated))
	}
	if err == nil {
		err = h.LinkSetIsolated(port, group == groupIsolated)
	}
	if err == nil {
		err = h.LinkSetGroup(port, int(group))
	}
	if err != nil {
		return fmt.Errorf("isolate %s from other links of the bridge: %w", port.Attrs().Name, err)
	}
	return nil
}

// removeFilter removes the filter's table, if the kernel can have one.
func (b *Bridge) removeFilter() error {
	err := b.filterRules().Remove(b.host.NS)
	if b.filter.Rules == nil {
		return nil // this process has not seen it work
	}
	b.filter = nft.Watched{}
	return err
}
