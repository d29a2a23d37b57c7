package mesh

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// arrivalsTable is the table in the sandbox of a task in the ingress network, while there are
// Docker Engines in it. What these lead to the task comes to the published port.
const arrivalsTable = "skep_arrivals"

// Arrivals are the rules of one sandbox for that.
type Arrivals struct {
	nft.Watched

	looked bool // whether a previous process left some is known
}

// NewArrivals returns the rules of a sandbox whose namespace is new, where no former process left any.
func NewArrivals() Arrivals { return Arrivals{looked: true} }

// Apply creates or repairs the rules.
func (a *Arrivals) Apply(ns netns.NsHandle, rules *nft.Ruleset, x *kernel.Report, what string) error {
	a.Want(rules)
	return a.Ensure(ns, x, what)
}

// Clear removes them where there is nothing for them to do, unless it is known that there are none.
func (a *Arrivals) Clear(ns netns.NsHandle, rules *nft.Ruleset) error {
	if a.looked && a.Rules == nil {
		return nil
	}
	*a = NewArrivals()
	return rules.Remove(ns)
}

// ArrivalRules returns them.
//
// Skep's nodes translate the port themselves. Only by where a packet comes from the two can be told
// apart: one port of a service may be published as another's number.
func ArrivalRules(eth string, own netip.Addr, engines []netip.Addr, ports []netplan.Published) *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: arrivalsTable}
	set := &nft.Set{Set: &nftables.Set{Table: t, Name: "engines", KeyType: nftables.TypeIPAddr}}
	for _, a := range engines {
		set.Elements = append(set.Elements, nftables.SetElement{Key: a.AsSlice()})
	}
	ch := &nft.Chain{Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)}
	for _, p := range ports {
		to := nft.ToBackend([]netip.Addr{own}, p.Target)
		to.Exprs = slices.Concat(nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, eth), []expr.Any{
			&expr.Payload{DestRegister: nft.Reg0, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4},
			&expr.Lookup{SourceRegister: nft.Reg0, SetName: set.Name},
		}, nft.Protocol(p.Protocol), nft.DestinationPort(p.Published), to.Exprs)
		ch.Rules = append(ch.Rules, to)
	}
	return &nft.Ruleset{Table: t, Sets: []*nft.Set{set}, Chains: []*nft.Chain{ch}}
}
