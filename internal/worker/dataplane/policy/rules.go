package policy

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

const (
	tableName = "skep_policy"
	refused   = "refused"  // the chain that drops packets that a receiver does not accept
	spoofed   = "borrowed" // the chain that drops packets with spoofed source addresses
	toNodes   = "to_nodes" // the chain that keeps tasks of the ingress network from sending to each other
)

// LinkPrefix is the name prefix of container links and of no others, so that the links to other nodes can skip the
// lookup.
const LinkPrefix = "p"

const (
	// udpReplyTimeout is how long after a UDP request its reply is accepted. Each further request restarts the timeout.
	udpReplyTimeout = time.Minute
	// maxUDPRequests limits the recorded UDP requests (peer and source port) of one service's tasks. Beyond it, replies to
	// new requests are dropped until old entries expire.
	maxUDPRequests = 1 << 17
)

// Port is one container's link to a closed network.
type Port struct {
	// Container is its id.
	Container string
	// Link is the switch's end. It begins with LinkPrefix.
	Link     string
	Hardware [6]byte
	Addr     netip.Addr
	Addr6    netip.Addr // zero without one
	// Network and Service identify the netplan.Guard that applies.
	Network, Service string
}

// switchTable returns the policy table of a namespace: a bridge table, or an inet table if the namespace routes.
func switchTable(routed bool) *nftables.Table {
	if routed {
		return &nftables.Table{Family: nftables.TableFamilyINet, Name: tableName}
	}
	return &nftables.Table{Family: nftables.TableFamilyBridge, Name: tableName}
}

// builder puts a table together.
type builder struct {
	*nft.Ruleset

	routed bool
}

// switchRuleset returns the table that enforces guards on ports.
func switchRuleset(routed bool, ports []Port, guards []*netplan.Guard) *nft.Ruleset {
	t := switchTable(routed)
	b := builder{Ruleset: &nft.Ruleset{Table: t}, routed: routed}
	senders, receivers := nft.SizedSet(*byLink(t, "senders").Set, len(ports)), nft.SizedSet(*byLink(t, "receivers").Set, len(ports))
	b.Sets = []*nft.Set{senders, receivers}
	by := func(key expr.MetaKey, set *nft.Set) nft.Rule {
		return rule(is(&expr.Meta{Key: key, Register: nft.Reg0}, []byte(LinkPrefix)...),
			[]expr.Any{&expr.Lookup{SourceRegister: nft.Reg0, SetName: set.Name, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT}})
	}
	b.chain(nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
		by(expr.MetaKeyIIFNAME, senders), by(expr.MetaKeyOIFNAME, receivers))
	b.refuse()
	repliesOnly := b.nodes(guards)
	for _, p := range ports {
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, p.Link)
		senders.Elements = append(senders.Elements,
			nftables.SetElement{Key: name, VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: "from_" + p.Link}})
		receivers.Elements = append(receivers.Elements,
			nftables.SetElement{Key: name, VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: "to_" + group(p.Network, p.Service)}})
		b.sender(p, repliesOnly[group(p.Network, p.Service)])
	}
	for _, g := range guards {
		b.receiver(g)
	}
	return b.Ruleset
}

// byLink is a map from names of links to chains.
func byLink(t *nftables.Table, name string) *nft.Set {
	return &nft.Set{
		Set: &nftables.Set{
			Table: t, Name: name, IsMap: true, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian, DataType: nftables.TypeVerdict,
		},
	}
}

// group names the tasks of one service in one network.
func group(network, service string) string { return digest(network + "/" + service) }

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:5])
}

func (b *builder) chain(ch *nftables.Chain, rules ...nft.Rule) {
	b.Chains = append(b.Chains, &nft.Chain{Chain: ch, Rules: rules})
}

func (b *builder) plain(name string, rules ...nft.Rule) {
	b.chain(&nftables.Chain{Name: name, Table: b.Table}, rules...)
}

// nodes adds the chain toNodes if a guard needs it, and returns the groups that do. The chain drops the IP packets that
// are not sent to the MAC address of a node, except neighbour discovery. A task then only answers clients of its published
// ports, and cannot use the ingress network to reach another task.
func (b *builder) nodes(guards []*netplan.Guard) (repliesOnly map[string]bool) {
	repliesOnly = map[string]bool{}
	var nodes []netip.Addr
	for _, g := range guards {
		if g.RepliesOnly {
			repliesOnly[group(g.Network, g.Service)], nodes = true, g.Nodes // there is one ingress network
		}
	}
	if len(repliesOnly) == 0 {
		return nil
	}
	set := nft.SizedSet(nftables.Set{Table: b.Table, Name: "nodes", KeyType: nftables.TypeIPAddr}, len(nodes))
	for _, a := range nodes {
		set.Elements = append(set.Elements, nftables.SetElement{Key: a.AsSlice()})
	}
	b.Sets = append(b.Sets, set)
	back, six := verdict(expr.VerdictReturn, ""), families()[1]
	b.plain(toNodes,
		rule(is(load(expr.PayloadBaseLLHeader, 0, 2, nft.Reg0), 0x02, 0x42), // netplan.MAC
			[]expr.Any{load(expr.PayloadBaseLLHeader, 2, 4, nft.Reg0), &expr.Lookup{SourceRegister: nft.Reg0, SetName: set.Name}}, back),
		rule(ether(unix.ETH_P_ARP), back), rule(six.message(neighbourSolicitation), back), rule(six.message(neighbourAdvertisement), back),
		rule(nft.Drop()))
	return repliesOnly
}

// sender allows a container to send only from its own addresses, and records its UDP requests.
func (b *builder) sender(p Port, repliesOnly bool) {
	var hardware []expr.Any
	if !b.routed { // in a routed network, MAC addresses have no effect beyond the link
		hardware = is(load(expr.PayloadBaseLLHeader, 6, 6, nft.Reg0), p.Hardware[:]...)
	}
	var rules []nft.Rule
	if repliesOnly {
		rules = append(rules, rule(verdict(expr.VerdictJump, toNodes)))
	}
	for _, f := range families() {
		own := p.Addr
		if f.has(p.Addr6) {
			own = p.Addr6
		}
		if !f.has(own) {
			continue
		}
		asks := []expr.Any{
			f.source(nft.Reg0), load(expr.PayloadBaseTransportHeader, sourcePort, 2, nft.Reg0+f.size/4), f.destination(nft.Reg0 + f.size/4 + 1),
			&expr.Dynset{SrcRegKey: nft.Reg0, SetName: requestSetName(f, group(p.Network, p.Service)), Operation: uint32(unix.NFT_DYNSET_OP_UPDATE)},
		}
		from := append(ether(f.ether), is(f.source(nft.Reg0), own.AsSlice()...)...)
		if f.ether == unix.ETH_P_IP {
			rules = append(rules, b.frequent(f, p))
		}
		if f.ether == unix.ETH_P_IPV6 {
			rules = append(rules, rule(nft.Protocol(unix.IPPROTO_ICMPV6), ether(f.ether), hardware, verdict(expr.VerdictGoto, "icmp6_"+p.Link)))
			b.discovery(p)
		}
		rules = append(rules, rule(nft.Protocol(unix.IPPROTO_UDP), from, asks), rule(from, hardware, verdict(expr.VerdictReturn, "")))
	}
	if !b.routed {
		for _, a := range []netip.Addr{p.Addr, netip.IPv4Unspecified()} { // ARP probes have no sender address
			says := append(is(load(expr.PayloadBaseNetworkHeader, 8, 6, nft.Reg0), p.Hardware[:]...),
				is(load(expr.PayloadBaseNetworkHeader, 14, 4, nft.Reg0), a.AsSlice()...)...)
			rules = append(rules, rule(ether(unix.ETH_P_ARP), hardware, says, verdict(expr.VerdictReturn, "")))
		}
	}
	if !p.Addr6.IsValid() { // the kernel's own IPv6 traffic is not a connection attempt
		rules = append(rules, rule(ether(unix.ETH_P_IPV6), verdict(expr.VerdictDrop, "")))
	}
	b.plain("from_"+p.Link, append(rules, rule(verdict(expr.VerdictGoto, spoofed)))...)
}

// frequent accepts TCP over IPv4 from a container's own addresses. The later rules would too; this shortcut lets most
// packets skip them.
func (b *builder) frequent(f family, p Port) nft.Rule {
	from := ether(f.ether)
	if !b.routed { // the EtherType follows the source MAC address
		from = is(load(expr.PayloadBaseLLHeader, 6, 8, nft.Reg0), binary.BigEndian.AppendUint16(p.Hardware[:], f.ether)...)
	}
	return rule(from, is(f.source(nft.Reg0), p.Addr.AsSlice()...), is(load(expr.PayloadBaseNetworkHeader, 9, 1, nft.Reg0), unix.IPPROTO_TCP),
		verdict(expr.VerdictReturn, ""))
}

// ICMPv6 types of neighbour and router discovery.
const (
	routerAdvertisement    = 134
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
	redirect               = 137
)

// discovery filters a container's ICMPv6: it may send neighbour advertisements only for its own or link-local
// addresses, and must not act as a router.
func (b *builder) discovery(p Port) {
	f := families()[1]
	linkLocal := func(loaded expr.Any) []expr.Any {
		return masked(expr.CmpOpEq, loaded, []byte{0xff, 0xc0, 0, 0}, []byte{0xfe, 0x80, 0, 0})
	}
	start := func(e expr.Any) expr.Any { // of an address
		l, _ := e.(*expr.Payload)
		return load(l.Base, l.Offset, 4, nft.Reg0)
	}
	target := load(expr.PayloadBaseTransportHeader, 8, f.size, nft.Reg0)
	kind := func(k byte) []expr.Any { return is(load(expr.PayloadBaseTransportHeader, 0, 1, nft.Reg0), k) }
	back, drop := verdict(expr.VerdictReturn, ""), verdict(expr.VerdictDrop, "")
	own := is(f.source(nft.Reg0), p.Addr6.AsSlice()...)
	b.plain("icmp6_"+p.Link,
		rule(kind(neighbourAdvertisement), is(target, p.Addr6.AsSlice()...), back),
		rule(kind(neighbourAdvertisement), linkLocal(start(target)), back),
		rule(kind(neighbourAdvertisement), verdict(expr.VerdictGoto, spoofed)),
		rule(kind(routerAdvertisement), verdict(expr.VerdictGoto, spoofed)),
		rule(kind(redirect), verdict(expr.VerdictGoto, spoofed)),
		rule(own, back),
		rule(kind(neighbourSolicitation), back),
		rule(linkLocal(start(f.source(nft.Reg0))), drop), // what the kernel sends by itself
		rule(is(f.source(nft.Reg0), netip.IPv6Unspecified().AsSlice()...), drop),
		rule(verdict(expr.VerdictGoto, spoofed)))
}

func requestSetName(f family, group string) string { return "asked" + f.digit + "_" + group }

// receiver accepts traffic to a service's tasks from allowed peers, and replies to the tasks.
func (b *builder) receiver(g *netplan.Guard) {
	id := group(g.Network, g.Service)
	peers := map[string]*nft.Set{}
	var rules []nft.Rule
	for _, f := range families() {
		size := 0
		for _, r := range g.Relations {
			for _, a := range r.Addresses {
				if f.has(a) {
					size++
				}
			}
		}
		set := nft.SizedSet(nftables.Set{
			Table: b.Table, Name: "peers" + f.digit + "_" + id, IsMap: true, KeyType: f.key, DataType: nftables.TypeVerdict,
		}, size)
		peers[f.digit] = set
		dynamic := &nft.Set{Filled: true, Set: &nftables.Set{
			Table: b.Table, Name: requestSetName(f, id), Dynamic: true, HasTimeout: true, Timeout: udpReplyTimeout, Size: maxUDPRequests,
			Concatenation: true,
			KeyType:       nftables.MustConcatSetType(f.key, nftables.TypeInetService, f.key),
		}}
		b.Sets = append(b.Sets, set, dynamic)
		rules = append(rules, rule(ether(f.ether), []expr.Any{
			f.source(nft.Reg0), &expr.Lookup{SourceRegister: nft.Reg0, SetName: set.Name, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT},
		}))
	}
	rules = append(rules, related(g.AnySource, netplan.Reach{}, id)...)
	if !b.routed {
		rules = append(rules, rule(ether(unix.ETH_P_ARP), accept()))
	}
	six := families()[1]
	rules = append(rules, rule(six.message(neighbourSolicitation), accept()), rule(six.message(neighbourAdvertisement), accept()),
		rule(verdict(expr.VerdictGoto, refused)))
	b.plain("to_"+id, rules...)
	for _, r := range g.Relations {
		name := "with_" + digest(fmt.Sprint(id, r.In, r.Out))
		for _, a := range r.Addresses {
			f := families()[0]
			if a.Is6() {
				f = families()[1]
			}
			peers[f.digit].Elements = append(peers[f.digit].Elements,
				nftables.SetElement{Key: a.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictJump, Chain: name}})
		}
		b.plain(name, related(r.In, r.Out, id)...)
	}
}

// related accepts packets to a service's allowed ports, replies from ports that it may reach, and related packets.
func related(in, out netplan.Reach, group string) []nft.Rule {
	if in.All {
		return []nft.Rule{rule(accept())}
	}
	if in.None() && out.None() {
		return nil
	}
	rules := make([]nft.Rule, 0, len(in.Ports))
	for _, p := range in.Ports {
		rules = append(rules, rule(port(p, destinationPort), accept()))
	}
	rules = append(rules, replyRules(out, group)...)
	for _, f := range families() {
		rules = append(rules, rule(f.laterFragment(), accept()))
		kinds := f.errors
		if !in.None() {
			kinds = append([]byte{f.ask}, kinds...)
		}
		if !out.None() {
			kinds = append([]byte{f.answer}, kinds...)
		}
		for _, kind := range kinds {
			rules = append(rules, rule(f.message(kind), accept()))
		}
	}
	return rules
}

// replyRules accepts packets from ports that the service may reach, unless they open a connection.
func replyRules(r netplan.Reach, group string) []nft.Rule {
	ports := r.Ports
	if r.All {
		for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_SCTP} {
			ports = append(ports, netplan.PortRange{Protocol: proto, To: 65535})
		}
	}
	var rules []nft.Rule
	for _, p := range ports {
		from := port(p, sourcePort)
		if p.From == 0 && p.To == 65535 {
			from = nft.Protocol(p.Protocol)
		}
		switch p.Protocol {
		case unix.IPPROTO_TCP:
			opens := []byte{synFlag}
			rules = append(rules, rule(from,
				masked(expr.CmpOpNeq, load(expr.PayloadBaseTransportHeader, 13, 1, nft.Reg0), []byte{synFlag | ackFlag}, opens), accept()))
		case unix.IPPROTO_SCTP:
			rules = append(rules, rule(from, not(load(expr.PayloadBaseTransportHeader, 12, 1, nft.Reg0), sctpInit), accept()))
		case unix.IPPROTO_UDP:
			for _, f := range families() {
				rules = append(rules, rule(from, ether(f.ether), []expr.Any{
					f.destination(nft.Reg0), load(expr.PayloadBaseTransportHeader, destinationPort, 2, nft.Reg0+f.size/4),
					f.source(nft.Reg0 + f.size/4 + 1),
					&expr.Lookup{SourceRegister: nft.Reg0, SetName: requestSetName(f, group)},
				}, accept()))
			}
		}
	}
	return rules
}

// forgetRequests clears the recorded UDP requests of the tasks of a port's service.
func forgetRequests(ns netns.NsHandle, routed bool, p Port) error {
	c, err := nft.Open(ns)
	if err != nil {
		return err
	}
	for _, f := range families() {
		c.FlushSet(&nftables.Set{Table: switchTable(routed), Name: requestSetName(f, group(p.Network, p.Service))})
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("clear recorded UDP requests: %w", err)
	}
	return nil
}
