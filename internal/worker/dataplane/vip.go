package dataplane

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/dns"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/keeper"
)

// vipTable is the table in every sandbox that turns service addresses into backends.
const vipTable = "skep_vip"

// vipRules returns the rules of one sandbox and family: from service addresses to backends, and from
// the resolver's address to where it listens.
//
// The guard chain sees addresses after DNAT. A packet still addressed to a VIP at that point is for a service without
// backends, and is rejected. The prerouting and forward chains do the same for packets that the container forwards, as
// a VPN server does.
func vipRules(f nftables.TableFamily, balances []netplan.Balance, answers keeper.Ports) *nft.Ruleset {
	t := &nftables.Table{Family: f, Name: vipTable}
	vips, services := vipSets(t)
	backends := backendMap(t)
	s := &nft.Ruleset{Table: t, Sets: []*nft.Set{vips, services, backends}}
	output := &nft.Chain{Chain: nft.BaseChain(t, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)}
	if f == nftables.TableFamilyIPv4 && answers.UDP != 0 {
		resolver := dns.ResolverAddr.As4()
		for proto, port := range map[byte]uint16{unix.IPPROTO_UDP: answers.UDP, unix.IPPROTO_TCP: answers.TCP} {
			to := nft.ToBackend([]netip.Addr{dns.ResolverAddr}, port)
			to.Exprs = slices.Concat([]expr.Any{nft.Destination(f), &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: resolver[:]}},
				nft.Protocol(proto), nft.DestinationPort(53), to.Exprs)
			output.Rules = append(output.Rules, to)
		}
		// Ranging over a map has no order; rules are compared in order.
		slices.SortFunc(output.Rules, func(a, b nft.Rule) int { return slices.Compare(a.Tag(), b.Tag()) })
	}
	if answers.UDP == 0 { // as in the router's sandbox
		// The kernel tracks connections only while a rule needs that, and those to a removed task are found by it.
		output.Rules = append(output.Rules, nft.Rule{Exprs: nft.NewFlow()})
	}
	balance := nft.Rule{Exprs: []expr.Any{
		nft.Destination(f), &expr.Lookup{SourceRegister: nft.Reg0, SetName: "services", IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT},
	}}
	output.Rules = append(output.Rules, balance)
	guard := &nft.Chain{Chain: nft.BaseChain(t, "guard", nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityFilter)}
	forVIP := []expr.Any{nft.Destination(f), &expr.Lookup{SourceRegister: nft.Reg0, SetName: "vips"}}
	unreachable := &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: 3}
	if f == nftables.TableFamilyIPv6 {
		unreachable.Code = 4
	}
	guard.Rules = []nft.Rule{
		{Exprs: slices.Concat(forVIP, nft.Protocol(unix.IPPROTO_TCP), []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})},
	}
	if f == nftables.TableFamilyIPv4 { // SCTP fails immediately only on ICMP protocol unreachable
		guard.Rules = append(guard.Rules, nft.Rule{Exprs: slices.Concat(forVIP, nft.Protocol(unix.IPPROTO_SCTP),
			[]expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: 2}})})
	}
	guard.Rules = append(guard.Rules, nft.Rule{Exprs: slices.Concat(forVIP, []expr.Any{unreachable})})
	s.Chains = append(s.Chains, output, guard,
		&nft.Chain{
			Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nft.AfterOwnNAT()),
			Rules: []nft.Rule{balance},
		},
		&nft.Chain{
			Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
			Rules: guard.Rules,
		})
	for _, b := range balances {
		if nft.Family(b.VIP) != f {
			continue
		}
		vips.Elements = append(vips.Elements, vipElement(b.VIP))
		services.Elements = append(services.Elements, serviceElement(b.VIP))
		backends.Elements = append(backends.Elements, backendElements(b, netplan.Balance{})...)
		s.Chains = append(s.Chains, serviceChain(t, b))
	}
	return s
}

func vipSets(t *nftables.Table) (vips, services *nft.Set) {
	key := nftables.TypeIPAddr
	if t.Family == nftables.TableFamilyIPv6 {
		key = nftables.TypeIP6Addr
	}
	return &nft.Set{Set: &nftables.Set{Table: t, Name: "vips", KeyType: key}},
		&nft.Set{Set: &nftables.Set{Table: t, Name: "services", IsMap: true, KeyType: key, DataType: nftables.TypeVerdict}}
}

func vipElement(vip netip.Addr) nftables.SetElement {
	return nftables.SetElement{Key: vip.AsSlice()}
}

func serviceElement(vip netip.Addr) nftables.SetElement {
	return nftables.SetElement{Key: vip.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: chainOf(vip)}}
}

func chainOf(vip netip.Addr) string { return "svc_" + hex.EncodeToString(vip.AsSlice()) }

// balancer holds the service rules of one sandbox.
type balancer struct {
	dns keeper.Ports
	// balances is by service address. The backends are in the order of their slots.
	balances map[netip.Addr]netplan.Balance
	v4, v6   nft.Watched
	// updated is set if balances has changed since the rules of v4 and v6 were compiled.
	updated bool
	// slotsKnown is set once the order of the backends is that of the kernel.
	slotsKnown bool
	// forgetsResetFlows is set once kernel.ForgetResetFlows has configured the sandbox.
	forgetsResetFlows bool
}

// families returns the rulesets that the sandbox needs; the IPv6 one only once it has had an IPv6 VIP.
func (b *balancer) families() []*nft.Watched {
	if b.v6.Rules == nil {
		return []*nft.Watched{&b.v4}
	}
	return []*nft.Watched{&b.v4, &b.v6}
}

// plan sets what the rules should be.
func (b *balancer) plan(balances []netplan.Balance, dns keeper.Ports) {
	want := map[netip.Addr]netplan.Balance{}
	for _, v := range balances {
		want[v.VIP] = keepSlots(b.balances[v.VIP], v)
	}
	sameBackends := func(x, y netplan.Balance) bool { return slices.Equal(x.Backends, y.Backends) }
	switch {
	case b.balances == nil || dns != b.dns || !maps.EqualFunc(want, b.balances, sameBackends):
		b.balances, b.dns = want, dns
		b.compile()
		b.recheck()
	case b.updated:
		b.compile()
	}
}

func (b *balancer) compile() {
	list := slices.SortedFunc(maps.Values(b.balances), func(x, y netplan.Balance) int { return x.VIP.Compare(y.VIP) })
	b.v4.Rules, b.updated = vipRules(nftables.TableFamilyIPv4, list, b.dns), false
	if b.v6.Rules != nil || slices.ContainsFunc(list, hasIPv6) {
		b.v6.Rules = vipRules(nftables.TableFamilyIPv6, list, b.dns)
	}
}

func hasIPv6(b netplan.Balance) bool { return b.VIP.Is6() }

// recheck makes the next ensure compare the rules.
func (b *balancer) recheck() {
	b.v4.Recheck()
	b.v6.Recheck()
}

// commit sends a transaction to a sandbox, over a connection that stays open. Callers hold mu.
func (d *Dataplane) commit(s *sandbox, batch nft.Batch) error {
	session, err := d.session(s.id)
	if err != nil {
		return err
	}
	if err := session.Commit(batch); err != nil {
		return err
	}
	s.balancer.v4.Committed()
	s.balancer.v6.Committed()
	return nil
}

// session returns the open connection to the nftables of a sandbox. Callers hold mu.
func (d *Dataplane) session(id string) (*nft.Session, error) {
	if d.sessions[id] == nil {
		d.sessions[id] = new(nft.Session)
	}
	session := d.sessions[id]
	if session.IsOpen() {
		return session, nil
	}
	return session, kernel.WithinPath(d.netns(id), session.Open)
}

// closeSession closes the connection to a sandbox, which may block, in the background. Callers hold mu.
func (d *Dataplane) closeSession(id string) {
	if session := d.sessions[id]; session != nil {
		delete(d.sessions, id)
		d.closing.Go(session.Close)
	}
}

// updateServices changes some services of a sandbox in one transaction. If the kernel's rules differ from what was
// expected, all rules are rewritten. Callers hold mu.
func (d *Dataplane) updateServices(s *sandbox, changes []netplan.Balance) error {
	b := &s.balancer
	if b.balances == nil || len(changes) == 0 {
		return nil // without balances it is not attached yet; attaching reads the current state
	}
	batch, err := nft.Record(func(c *nftables.Conn) error { return b.change(c, changes) })
	if err != nil {
		return err
	}
	lacksTable := b.v6.Rules == nil && slices.ContainsFunc(changes, hasIPv6)
	if len(batch) == 0 || !lacksTable && d.commit(s, batch) == nil {
		return nil
	}
	b.compile()
	return kernel.WithinPath(d.netns(s.id), func(ns netns.NsHandle) error {
		var errs []error
		for _, w := range b.families() {
			errs = append(errs, w.Write(ns))
		}
		return errors.Join(errs...)
	})
}

// change applies changes to balances, and adds the operations that do the same in the kernel to a transaction.
func (b *balancer) change(c *nftables.Conn, changes []netplan.Balance) error {
	for _, v := range changes {
		had, known := b.balances[v.VIP]
		v = keepSlots(had, v)
		if unchanged := known && !v.Gone && slices.Equal(had.Backends, v.Backends); unchanged || v.Gone && !known {
			continue
		}
		if err := errors.Join(changeSlots(c, had, v), changeService(c, v, known)); err != nil {
			return err
		}
		b.balances[v.VIP], b.updated = v, true
		if v.Gone {
			delete(b.balances, v.VIP)
		}
	}
	return nil
}

// changeService adds the operations that update one service to a transaction.
func changeService(c *nftables.Conn, v netplan.Balance, known bool) error {
	t := &nftables.Table{Family: nft.Family(v.VIP), Name: vipTable}
	vips, services := vipSets(t)
	ch := serviceChain(t, v)
	switch {
	case v.Gone:
		if err := errors.Join(c.SetDeleteElements(services.Set, []nftables.SetElement{serviceElement(v.VIP)}),
			c.SetDeleteElements(vips.Set, []nftables.SetElement{vipElement(v.VIP)})); err != nil {
			return fmt.Errorf("remove service %s: %w", v.VIP, err)
		}
		c.FlushChain(ch.Chain)
		c.DelChain(ch.Chain)
		return nil
	case known:
		c.FlushChain(ch.Chain)
	default:
		c.AddChain(ch.Chain)
		if err := errors.Join(c.SetAddElements(services.Set, []nftables.SetElement{serviceElement(v.VIP)}),
			c.SetAddElements(vips.Set, []nftables.SetElement{vipElement(v.VIP)})); err != nil {
			return fmt.Errorf("add service %s: %w", v.VIP, err)
		}
	}
	for _, r := range ch.Rules {
		if err := r.Add(c, ch.Chain); err != nil {
			return err
		}
	}
	return nil
}

// ensure compares the sandbox's rules with the plan, and repairs them if x.Repair is set.
func (b *balancer) ensure(ns netns.NsHandle, x *kernel.Report, what string) error {
	if !b.slotsKnown {
		b.adoptSlots(ns)
	}
	if !x.Repair { // a check does not rely on what this process has written
		b.recheck()
	}
	var errs []error
	for _, w := range b.families() {
		errs = append(errs, w.Ensure(ns, x, what))
	}
	return errors.Join(errs...)
}
