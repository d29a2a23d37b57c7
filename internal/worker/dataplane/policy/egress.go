package policy

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// EgressLink is a container's link to the local network, which carries its egress traffic.
type EgressLink struct {
	Container string
	// Link is the bridge's end.
	Link     string
	Hardware [6]byte
	Addr     netip.Addr
	// Addr6 is the source of its replies to IPv6 clients; zero without one. The local network drops other IPv6 packets.
	Addr6 netip.Addr
	// Servers are the DNS servers that the container may query despite Egress.
	Servers []netip.Addr
	netpolicy.Egress
}

// hostTables returns the host's two tables for the local network on bridge: one filters bridged frames, the other
// the IPv4 packets that come from the bridge.
func hostTables(bridge string) (frames, packets *nftables.Table) {
	return &nftables.Table{Family: nftables.TableFamilyBridge, Name: bridge + "_policy"},
		&nftables.Table{Family: nftables.TableFamilyIPv4, Name: bridge + "_policy"}
}

// frameRuleset allows containers to send only from their own addresses, and only to the node.
func frameRuleset(t *nftables.Table, links []EgressLink) *nft.Ruleset {
	b := builder{Ruleset: &nft.Ruleset{Table: t}}
	set := byLink(t, "senders")
	inner := &nft.Set{Set: &nftables.Set{Table: t, Name: "closed", KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}}
	b.Sets = []*nft.Set{set, inner}
	named := func(key expr.MetaKey, l *expr.Lookup) []expr.Any {
		l.SourceRegister = nft.Reg0
		return []expr.Any{&expr.Meta{Key: key, Register: nft.Reg0}, l}
	}
	b.chain(nft.BaseChain(t, "prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityFilter),
		rule(named(expr.MetaKeyIIFNAME, &expr.Lookup{SetName: "senders", IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT})))
	b.chain(nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
		rule(named(expr.MetaKeyIIFNAME, &expr.Lookup{SetName: "closed"}), nft.NotSentToHost(), nft.Drop()),
		rule(named(expr.MetaKeyOIFNAME, &expr.Lookup{SetName: "closed"}), nft.NotSentToHost(), nft.Drop()))
	for _, l := range links {
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, l.Link)
		set.Elements = append(set.Elements,
			nftables.SetElement{Key: name, VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: "from_" + l.Link}})
		inner.Elements = append(inner.Elements, nftables.SetElement{Key: name})
		hardware := is(load(expr.PayloadBaseLLHeader, 6, 6, nft.Reg0), l.Hardware[:]...)
		back := verdict(expr.VerdictReturn, "")
		rules := []nft.Rule{
			rule(ether(unix.ETH_P_IP), hardware, is(families()[0].source(nft.Reg0), l.Addr.AsSlice()...), back),
			rule(ether(unix.ETH_P_ARP), hardware, is(load(expr.PayloadBaseNetworkHeader, 14, 4, nft.Reg0), l.Addr.AsSlice()...), back),
		}
		if l.Addr6.IsValid() {
			rules = append(rules, rule(ether(unix.ETH_P_IPV6), hardware, is(families()[1].source(nft.Reg0), l.Addr6.AsSlice()...), back))
		}
		b.plain("from_"+l.Link, append(rules, rule(nft.Drop()))...)
	}
	return b.Ruleset
}

// packetRuleset filters the destinations of containers before NAT. The host tracks connections because it translates
// addresses, so replies to external clients pass. Every other packet is evaluated on its own, so that a connection
// ends when its rule is removed.
func packetRuleset(t *nftables.Table, bridge string, links []EgressLink) *nft.Ruleset {
	b := builder{Ruleset: &nft.Ruleset{Table: t}}
	f := families()[0]
	limited := &nft.Set{Set: &nftables.Set{Table: t, Name: "limited", IsMap: true, KeyType: f.key, DataType: nftables.TypeVerdict}}
	closed := &nft.Set{Set: &nftables.Set{Table: t, Name: "closed", KeyType: f.key}}
	b.Sets = []*nft.Set{limited, closed, {Set: refusedSet(t, f), Filled: true}}
	came := nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, bridge)
	b.chain(nft.BaseChain(t, "prerouting", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityMangle),
		rule(came, []expr.Any{
			f.source(nft.Reg0), &expr.Lookup{SourceRegister: nft.Reg0, SetName: "limited", IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT},
		}))
	// The node would otherwise route a packet back to the bridge, to a container that is isolated from its sender.
	turnsBack := func(address expr.Any) nft.Rule {
		return rule(came, nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, bridge),
			[]expr.Any{address, &expr.Lookup{SourceRegister: nft.Reg0, SetName: "closed"}}, nft.Untranslated(), nft.Drop())
	}
	b.chain(nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
		turnsBack(f.destination(nft.Reg0)), turnsBack(f.source(nft.Reg0)))
	b.plain(refused, b.record(expr.MetaKeyIIFNAME)...)
	made := map[string]bool{}
	for _, l := range links {
		closed.Elements = append(closed.Elements, nftables.SetElement{Key: l.Addr.AsSlice()})
		if l.Unrestricted() {
			continue
		}
		name := "out_" + digest(fmt.Sprint(l.Egress, l.Servers))
		limited.Elements = append(limited.Elements,
			nftables.SetElement{Key: l.Addr.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: name}})
		if !made[name] {
			made[name] = true
			b.plain(name, egressRules(f, l)...)
		}
	}
	return b.Ruleset
}

// egressRules returns the rules that limit the destinations of one container.
func egressRules(f family, l EgressLink) []nft.Rule {
	const reply = 1
	rules := []nft.Rule{rule(is(&expr.Ct{Key: expr.CtKeyDIRECTION, Register: nft.Reg0}, reply), accept())}
	for _, s := range l.Servers {
		if f.has(s) {
			rules = append(rules, rule(is(f.destination(nft.Reg0), s.AsSlice()...), nft.Protocol(unix.IPPROTO_UDP),
				nft.DestinationPort(53), accept()),
				rule(is(f.destination(nft.Reg0), s.AsSlice()...), nft.Protocol(unix.IPPROTO_TCP), nft.DestinationPort(53), accept()))
		}
	}
	to := func(p netpolicy.Destination) []expr.Any {
		match := masked(expr.CmpOpEq, f.destination(nft.Reg0), nft.Mask(p.Prefix), p.Addr().AsSlice())
		if p.Port == (netpolicy.Port{}) {
			return match
		}
		return append(match, port(netplan.PortRange{Protocol: uint8(p.Port.Protocol), From: uint16(p.Port.From), To: uint16(p.Port.To)},
			destinationPort)...)
	}
	four := func(list []netpolicy.Destination) []netpolicy.Destination {
		return slices.DeleteFunc(slices.Clone(list), func(p netpolicy.Destination) bool { return !p.Addr().Is4() })
	}
	for _, p := range four(l.Denied) {
		rules = append(rules, rule(to(p), verdict(expr.VerdictGoto, refused)))
	}
	if !l.Limited {
		return rules
	}
	for _, p := range four(l.Allowed) {
		rules = append(rules, rule(to(p), accept()))
	}
	return append(rules, rule(verdict(expr.VerdictGoto, refused)))
}
