package mesh

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// arrivalsTable is the table in the sandbox of a task in the ingress network, while that network includes Docker
// Engines. Traffic that they forward to the task is addressed to the published port.
const arrivalsTable = "skep_arrivals"

// Arrivals holds one sandbox's rules for that traffic.
type Arrivals struct {
	nft.Watched

	looked bool // set once leftover rules of a previous process are ruled out
}

// NewArrivals returns the rules of a sandbox whose namespace is new, where no former process left any.
func NewArrivals() Arrivals { return Arrivals{looked: true} }

// Apply creates or repairs the rules.
func (a *Arrivals) Apply(ns netns.NsHandle, rules *nft.Ruleset, x *kernel.Report, what string) error {
	a.Want(rules)
	return a.Ensure(ns, x, what)
}

// Clear removes the rules when they are not needed, unless they are known to be absent.
func (a *Arrivals) Clear(ns netns.NsHandle, rules *nft.Ruleset) error {
	if a.looked && a.Rules == nil {
		return nil
	}
	*a = NewArrivals()
	return rules.Remove(ns)
}

// ArrivalRules returns the rules that translate published ports to target ports for traffic from Docker Engines.
//
// Skep's nodes translate the port themselves. Only the source address distinguishes the two cases, because one of a
// service's published ports may equal another's target port.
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
