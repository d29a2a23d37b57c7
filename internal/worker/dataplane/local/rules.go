package local

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// table returns this daemon's table, which handles container egress and the ports published on this node.
func (b *Bridge) table() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyIPv4, Name: b.name}
}

// portMaps are the ports that are published at all addresses, and at particular ones.
func portMaps(t *nftables.Table) (ports, bound *nftables.Set) {
	addr := nftables.TypeIPAddr
	if t.Family == nftables.TableFamilyIPv6 {
		addr = nftables.TypeIP6Addr
	}
	target := nftables.MustConcatSetType(addr, nftables.TypeInetService)
	ports = &nftables.Set{
		Table: t, Name: "ports", IsMap: true, Concatenation: true, DataType: target,
		KeyType: nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService),
	}
	bound = &nftables.Set{
		Table: t, Name: "bound", IsMap: true, Concatenation: true, DataType: target,
		KeyType: nftables.MustConcatSetType(addr, nftables.TypeInetProto, nftables.TypeInetService),
	}
	return ports, bound
}

// Ruleset returns the table with all published ports.
func (b *Bridge) Ruleset(p Plan) *nft.Ruleset {
	t := b.table()
	open, bound := portMaps(t)
	ports, narrow := &nft.Set{Set: open}, &nft.Set{Set: bound}
	for _, c := range p.Containers {
		o, n := elements(c)
		ports.Elements, narrow.Elements = append(ports.Elements, o...), append(narrow.Elements, n...)
	}
	arrived := nft.NotLoopback(t.Family)
	subnet := p.Address.Masked()
	return &nft.Ruleset{Table: t, Sets: []*nft.Set{ports, narrow}, Chains: []*nft.Chain{
		nft.LoopbackChain(t, b.name),
		{
			Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest),
			Rules: []nft.Rule{
				{Exprs: slices.Concat(arrived, dnat(t.Family, true))}, {Exprs: slices.Concat(arrived, dnat(t.Family, false))},
			},
		},
		{
			Chain: nft.BaseChain(t, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest),
			Rules: []nft.Rule{{Exprs: dnat(t.Family, true)}, {Exprs: dnat(t.Family, false)}},
		},
		{
			Chain: nft.BaseChain(t, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource),
			Rules: []nft.Rule{
				// Containers to the world.
				{Exprs: slices.Concat(nft.From(subnet), nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpNeq, b.name), nft.Masquerade())},
				// The host's loopback to a published port.
				{
					Exprs: slices.Concat(nft.From(netip.MustParsePrefix("127.0.0.0/8")), nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, b.name),
						nft.Masquerade()),
				},
				// A container to a published port of a container.
				{Exprs: slices.Concat(nft.From(subnet), nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, b.name), nft.Translated(), nft.Masquerade())},
			},
		},
		{Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter), Rules: append(
			nft.ClampMSS(b.name),
			nft.Rule{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, b.name),
				nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpNeq, b.name),
				nft.NewFlow(), nft.Untranslated(), nft.Drop())},
		)},
	}}
}

// ensureRules creates or repairs the table.
func (b *Bridge) ensureRules(p Plan, x *kernel.Report) error {
	found := len(x.Found)
	b.rules.Want(b.Ruleset(p))
	if err := b.rules.Ensure(b.host.NS, x, "local network"); err != nil || !x.Repair || len(x.Found) == found {
		return err
	}
	return kernel.ForgetFlowsToNewPorts(b.host.NS, udpPorts(p.Containers...))
}

// udpPorts returns the host's UDP ports that containers publish. The kernel remembers where the first datagram of a
// sender went, so their flows must be forgotten whenever the rules change.
func udpPorts(containers ...Published) map[uint16]bool {
	out := map[uint16]bool{}
	for _, c := range containers {
		for _, p := range c.Ports {
			if p.Protocol == "udp" {
				out[p.HostPort] = true
			}
		}
	}
	return out
}

// Publish adds the forwarding rules for a container's ports.
func (b *Bridge) Publish(p Published) error {
	if err := b.change(p, true); err != nil {
		return err
	}
	return kernel.ForgetFlowsToNewPorts(b.host.NS, udpPorts(p))
}

// Unpublish removes the forwarding rules for a container's ports.
func (b *Bridge) Unpublish(p Published) error {
	if err := errors.Join(b.change(p, false), b.unpublish6(p)); err != nil {
		return err
	}
	return kernel.ForgetFlowsToRemovedPorts(b.host.NS, udpPorts(p), []netip.Addr{p.Addr, b.Addr6(p.Addr)})
}

func (b *Bridge) change(p Published, on bool) error {
	c, err := nft.Open(b.host.NS)
	if err != nil {
		return err
	}
	ports, bound := portMaps(b.table())
	open, narrow := elements(p)
	for set, list := range map[*nftables.Set][]nftables.SetElement{ports: open, bound: narrow} {
		had, want := []nftables.SetElement(nil), list
		if !on {
			had, want = want, had
		}
		if _, err := nft.ChangeElements(c, set, had, want); err != nil {
			return fmt.Errorf("publish ports: %w", err)
		}
	}
	err = c.Flush()
	if !on && errors.Is(err, unix.ENOENT) {
		return nil // the table was flushed externally
	}
	if err != nil {
		return fmt.Errorf("publish ports: %w", err)
	}
	return nil
}

// elements returns the IPv4 map elements of a container: for all addresses, and for particular ones.
func elements(c Published) (open, narrow []nftables.SetElement) {
	return elementsTo(c.Addr, slices.DeleteFunc(slices.Clone(c.Ports), atIPv6))
}

// elementsTo returns the map elements that forward ports to an address of either family.
func elementsTo(addr netip.Addr, ports []runtime.PortBinding) (open, narrow []nftables.SetElement) {
	for _, p := range ports {
		proto := map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "sctp": unix.IPPROTO_SCTP}[p.Protocol]
		e := nftables.SetElement{Key: nft.PortKey(proto, p.HostPort), Val: append(addr.AsSlice(), nft.PadPort(p.ContainerPort)...)}
		if p.HostIP.IsValid() && !p.HostIP.IsUnspecified() {
			e.Key = append(p.HostIP.AsSlice(), e.Key...)
			narrow = append(narrow, e)
			continue
		}
		open = append(open, e)
	}
	return open, narrow
}

// dnat sends what is for a published port of this host to its container.
func dnat(f nftables.TableFamily, narrow bool) []expr.Any {
	exprs, to := nft.ToLocal(), nft.Destination(f)
	afterAddr := nft.Reg0 + to.Len/4
	name, proto := "ports", uint32(nft.Reg0)
	if narrow {
		name, proto = "bound", afterAddr
		exprs = append(exprs, to)
	}
	return append(exprs,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: proto},
		&expr.Payload{DestRegister: proto + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Lookup{SourceRegister: nft.Reg0, DestRegister: nft.Reg0, IsDestRegSet: true, SetName: name},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f), RegAddrMin: nft.Reg0, RegProtoMin: afterAddr, Specified: true},
	)
}
