package mesh

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// HostTable names the table in the host's namespace.
func (m *Mesh) HostTable() string { return m.name + "_mesh" }

// portsTable is the table in the mesh's namespace.
const portsTable = "skep_ports"

// hostRules returns the rules that forward published ports from the host to the mesh.
//
// A LAN may overlap the ingress network's subnet. The mesh could not distinguish such a client from a task, so the
// client is masqueraded as the host.
func (m *Mesh) hostRules(f nftables.TableFamily, ports []netplan.Published) *nft.Ruleset {
	t := &nftables.Table{Family: f, Name: m.HostTable()}
	published, bound := openSet(t), boundSet(t)
	for _, p := range ports {
		if m.opens(f, p) {
			published.Elements = append(published.Elements, openElement(p))
		}
		bound.Elements = append(bound.Elements, boundElements(f, p)...)
	}
	link := m.link
	_, inner := m.hops()
	to := inner.of(f)
	if !to.IsValid() {
		to = netip.IPv4Unspecified() // the table is only being removed or inspected
	}
	var own, arrived []nft.Rule // for the node's own packets, and for others
	for _, match := range [][]expr.Any{portIn(published, nft.Reg0), boundIn(bound)} {
		lead := slices.Concat(nft.ToLocal(), match, nft.ToBackend([]netip.Addr{to}, 0).Exprs)
		own, arrived = append(own, nft.Rule{Exprs: lead}), append(arrived, nft.Rule{Exprs: slices.Concat(nft.NotLoopback(f), lead)})
	}
	if f == nftables.TableFamilyIPv6 { // ::1 is proxied over IPv4, which also reaches servers that have no IPv6
		own = arrived
	}
	var hidden []nft.Rule
	if p := m.ingressPrefix(f); p.IsValid() {
		hidden = append(hidden, nft.Rule{
			Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, link), nft.From(p), nft.Masquerade()),
		})
	}
	hidden = append(hidden, nft.Rule{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, link), []expr.Any{
		&expr.Fib{Register: nft.Reg0, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}, nft.Masquerade())})
	return &nft.Ruleset{Table: t, Sets: []*nft.Set{published, bound}, Chains: []*nft.Chain{
		nft.LoopbackChain(t, link),
		{
			Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest),
			Rules: arrived,
		},
		{Chain: nft.BaseChain(t, "output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest), Rules: own},
		{
			Chain: nft.BaseChain(t, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource),
			Rules: hidden,
		},
		{
			Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
			Rules: append(nft.ClampMSS(link), onlyPublished(link)...),
		},
	}}
}

// portIn matches packets whose protocol and port, in the registers from reg on, complete a key of a set.
func portIn(set *nft.Set, reg uint32) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg},
		&expr.Payload{DestRegister: reg + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Lookup{SourceRegister: nft.Reg0, SetName: set.Name},
	}
}

// onlyPublished drops unpublished traffic to a link, and traffic from it that is not a reply: without translation,
// that would leak addresses that are unknown outside.
func onlyPublished(link string) []nft.Rule {
	return []nft.Rule{
		{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, link), nft.NewFlow(), nft.Untranslated(), nft.Drop())},
		{
			Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, link), nft.InState(expr.CtStateBitNEW|expr.CtStateBitINVALID),
				nft.Drop()),
		},
	}
}

// meshRules returns the rules of the mesh's namespace, which forward a published port to one of its tasks. keepers are
// the tasks for which client addresses are preserved.
//
// Traffic from the local network is always masqueraded: the addresses of the node and its containers are reused on
// other nodes, and the task could not distinguish them from those of its own node.
func (m *Mesh) meshRules(f nftables.TableFamily, ports []netplan.Published, keepers []netip.Addr) *nft.Ruleset {
	t := &nftables.Table{Family: f, Name: portsTable}
	published := publishedSet(t)
	keeping := keeperSet(t)
	s := &nft.Ruleset{Table: t, Sets: []*nft.Set{published, keeping}}
	for _, a := range keepers {
		if nft.Family(a) == f {
			keeping.Elements = append(keeping.Elements, nftables.SetElement{Key: a.AsSlice()})
		}
	}
	translate := nft.Rule{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, ToHost), []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: nft.Reg0},
		&expr.Payload{DestRegister: nft.Reg1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Lookup{SourceRegister: nft.Reg0, SetName: published.Name, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT},
	})}
	var sees []nft.Rule
	for _, proto := range m.keptProtocols(f) {
		sees = append(sees, m.keep(f, proto))
	}
	s.Chains = []*nft.Chain{
		{
			Chain: nft.BaseChain(t, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest),
			Rules: []nft.Rule{translate},
		},
		{
			Chain: nft.BaseChain(t, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource),
			Rules: append(sees,
				nft.Rule{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, ToIngress), nft.Translated(), nft.Masquerade())}),
		},
		{
			Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
			Rules: onlyPublished(ToIngress),
		},
	}
	for _, p := range ports {
		published.Elements = append(published.Elements, publishedElement(p))
	}
	for _, p := range oneOfEachRange(ports) {
		s.Chains = append(s.Chains, publishedChain(t, p))
	}
	return s
}

// keptProtocols returns the protocols for which client addresses are preserved.
func (m *Mesh) keptProtocols(f nftables.TableFamily) []byte {
	if f == nftables.TableFamilyIPv6 && !m.plan.State.Node().GetKeepsUdp6Source() {
		return []byte{unix.IPPROTO_TCP}
	}
	return []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP}
}

// keep returns the rule that exempts traffic to a keeper from masquerading.
func (m *Mesh) keep(f nftables.TableFamily, proto byte) nft.Rule {
	host, _ := m.hops()
	local := m.plan.Local.Masked()
	if f == nftables.TableFamilyIPv6 {
		local = netip.PrefixFrom(host.V6, 64).Masked()
	}
	return nft.Rule{Exprs: slices.Concat(nft.LinkNamed(expr.MetaKeyOIFNAME, expr.CmpOpEq, ToIngress), nft.Translated(), nft.Protocol(proto),
		[]expr.Any{nft.Destination(f), &expr.Lookup{SourceRegister: nft.Reg0, SetName: "keepers"}}, nft.NotFrom(local),
		[]expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}})}
}

// ingressPrefix returns the ingress network's subnet of a family, zero without one.
func (m *Mesh) ingressPrefix(f nftables.TableFamily) netip.Prefix {
	addr := m.plan.State.Node().GetIngressAddr()
	if f == nftables.TableFamilyIPv6 {
		addr = m.plan.State.Node().GetIngressAddr6()
	}
	p, err := netip.ParsePrefix(addr)
	if err != nil {
		return netip.Prefix{}
	}
	return p.Masked()
}

func keeperSet(t *nftables.Table) *nft.Set {
	key := nftables.TypeIPAddr
	if t.Family == nftables.TableFamilyIPv6 {
		key = nftables.TypeIP6Addr
	}
	return &nft.Set{Set: &nftables.Set{Table: t, Name: "keepers", KeyType: key}}
}

// openSet is the host's set of published ports.
func openSet(t *nftables.Table) *nft.Set {
	return &nft.Set{Set: &nftables.Set{
		Table: t, Name: "published", Concatenation: true, KeyType: nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService),
	}}
}

func openElement(p netplan.Published) nftables.SetElement {
	return nftables.SetElement{Key: nft.PortKey(p.Protocol, p.Published)}
}

func publishedSet(t *nftables.Table) *nft.Set {
	return &nft.Set{Set: &nftables.Set{
		Table: t, Name: "published", IsMap: true, Concatenation: true, DataType: nftables.TypeVerdict,
		KeyType: nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService),
	}}
}

// Plan is the desired state of a node's part of the routing mesh.
type Plan struct {
	State *netplan.State
	Local netip.Prefix               // the local bridge's address, with its network
	Hop   netip.Addr                 // the mesh's address there; zero until it has one
	Claim func() (netip.Addr, error) // chooses Hop, unless there is one, and remembers it
	// Switch is the one that the ingress network is in; nil while it is not open.
	Switch  *kernel.Switch
	MTU     func() (int, error) // in the ingress network
	Refused error               // why this node takes no part; nil if it does
}

// Mesh is a node's part of the routing mesh: it forwards published ports to tasks on any node.
type Mesh struct {
	host     *kernel.Space
	name     string // name prefix of its tables
	link     string // the host's end of the link to it
	path     string // of its namespace
	reserved *local.Ports
	router   *local.Router
	log      *slog.Logger
	taken    func(ports int) // called with the number of ports in use by others

	plan    Plan
	avoided map[meshPort]bool // ports that the swarm's own traffic needs
	meshState
}

// New returns the mesh of a host. name is the name of the local bridge, path is where the mesh's namespace is pinned,
// and reserved holds the ports that containers publish on this node only.
func New(
	host *kernel.Space, name, path string, reserved *local.Ports, router *local.Router, log *slog.Logger, taken func(ports int),
) *Mesh {
	return &Mesh{
		host: host, name: name, link: LinkName(name), path: path, reserved: reserved, router: router, log: log, taken: taken,
		meshState: newMeshState(),
	}
}

// meshState is what a mesh knows of the kernel.
type meshState struct {
	Space   *kernel.Space                  // its namespace; nil until it is open
	ports   map[meshPort]netplan.Published // those that are published here; nil without rules
	keepers map[netip.Addr]bool
	held    map[meshPort]holding
	sockets int // in held
	owners  map[meshPort]portOwner
	refused string     // why there is no mesh on this node; empty if there may be one
	moved   bool       // a port was taken, or given up, since the rules were written
	former  bool       // the host had an old-style link, whose connections must be rerouted
	v4, v6  meshTables // v6 has no rules unless the ingress network has IPv6
}

// meshTables holds the two tables of one family: the host's forwards to the mesh's.
type meshTables struct{ host, inner nft.Watched }

// families returns the tables of each address family that has rules.
func (m *Mesh) families() []*meshTables {
	if m.v6.host.Rules == nil {
		return []*meshTables{&m.v4}
	}
	return []*meshTables{&m.v4, &m.v6}
}

// all returns every table, planned or not.
func (m *Mesh) all() []*nft.Watched {
	return []*nft.Watched{&m.v4.inner, &m.v6.inner, &m.v4.host, &m.v6.host}
}

func (m *Mesh) write(host netns.NsHandle) error {
	var errs []error
	for _, w := range m.families() {
		errs = append(errs, w.inner.Write(m.Space.NS), w.host.Write(host))
	}
	return errors.Join(errs...)
}

func newMeshState() meshState {
	return meshState{held: map[meshPort]holding{}, owners: map[meshPort]portOwner{}}
}

// Close releases the process's resources. The kernel keeps forwarding.
func (m *Mesh) Close() {
	m.open(nil)
	if m.Space != nil {
		m.Space.Close()
		m.Space = nil
	}
}

// planRules sets what the rules should be.
func (m *Mesh) planRules() {
	m.ports, m.keepers = map[meshPort]netplan.Published{}, map[netip.Addr]bool{}
	ports, keepers := m.open(m.plan.State.Mesh()), m.plan.State.Keepers()
	for _, p := range ports {
		m.ports[meshPortOf(p)] = p
	}
	for _, a := range keepers {
		m.keepers[a] = true
	}
	want := func(w *meshTables, f nftables.TableFamily) {
		w.host.Want(m.hostRules(f, ports))
		w.inner.Want(m.meshRules(f, ports, keepers))
	}
	want(&m.v4, nftables.TableFamilyIPv4)
	if m.plan.State.Node().GetIngressAddr6() != "" {
		want(&m.v6, nftables.TableFamilyIPv6)
	}
}

// Update changes some ports and keepers: in one transaction of the mesh's table, and in
// one of the host's if a port comes or goes.
func (m *Mesh) Update(p Plan, changes []netplan.Published, keep []netplan.Keeper) error {
	m.plan = p
	if len(changes)+len(keep) == 0 || m.ports == nil {
		return nil
	}
	if slices.ContainsFunc(changes, m.rebinds) {
		return m.rewrite(m.ports)
	}
	before, after := m.hold(changes)
	moved := !slices.EqualFunc(before, after, func(a, b netplan.Published) bool { return meshPortOf(a) == meshPortOf(b) })
	keep = slices.DeleteFunc(slices.Clone(keep), func(k netplan.Keeper) bool { return k.Gone != m.keepers[k.Addr] })
	failed := false
	for _, w := range m.families() {
		// The full ruleset is compiled at the next comparison.
		w.inner.Recheck()
		err := changeMesh(m.Space.NS, w.inner.Rules.Table, before, after, keep)
		if err == nil && moved {
			w.host.Recheck()
			err = changeOpen(m.host.NS, w.host.Rules.Table, before, after)
		}
		failed = failed || err != nil
	}
	for _, p := range before {
		delete(m.ports, meshPortOf(p))
	}
	maps.Copy(m.ports, byPort(after))
	for _, k := range keep {
		if k.Gone {
			delete(m.keepers, k.Addr)
		} else {
			m.keepers[k.Addr] = true
		}
	}
	if failed || moved && slices.ContainsFunc(after, m.ipv6InUse) { // our table was changed externally, or the families differ
		return errors.Join(m.rewrite(m.ports), m.redirect(byPort(before), byPort(after)))
	}
	return m.redirect(byPort(before), byPort(after))
}

// rewrite writes all rules from the plan; before holds the previous port mappings.
func (m *Mesh) rewrite(before map[meshPort]netplan.Published) error {
	m.planRules()
	if err := m.write(m.host.NS); err != nil {
		return err
	}
	return m.redirect(before, m.ports)
}

// redirect deletes stale UDP conntrack entries, so that clients with a fixed source port follow a change of port
// mappings.
func (m *Mesh) redirect(before, now map[meshPort]netplan.Published) error {
	published := func(netplan.Published) bool { return true }
	_, inner := m.hops()
	come, gone := datagrams(before, now, published), datagrams(now, before, published)
	for at, p := range now {
		if was, ok := before[at]; ok && p.Protocol == unix.IPPROTO_UDP && !slices.Equal(was.Addrs, p.Addrs) {
			come[p.Published], gone[p.Published] = true, true
		}
	}
	return errors.Join(
		kernel.ForgetFlowsToNewPorts(m.Space.NS,
			datagrams(before, now, func(p netplan.Published) bool { return len(p.Backends)+len(p.Backends6) > 0 })),
		kernel.ForgetFlowsToNewPorts(m.host.NS, come),
		kernel.ForgetFlowsToRemovedPorts(m.host.NS, gone, inner.Addrs()))
}

// forgetFormer deletes the conntrack entries from when the host's link led directly into the ingress network, as in
// some versions before 0.2.0. The current rules then route those connections again.
func (m *Mesh) forgetFormer() error {
	p := m.ingressPrefix(nftables.TableFamilyIPv4)
	if !m.former || !p.IsValid() {
		return nil
	}
	m.former = false
	return kernel.ForgetFlows(m.host.NS, kernel.TranslatedTo(p))
}

// datagrams returns the UDP ports that satisfy so in now but did not in before.
func datagrams(before, now map[meshPort]netplan.Published, so func(netplan.Published) bool) map[uint16]bool {
	out := map[uint16]bool{}
	for at, p := range now {
		if was, ok := before[at]; at[0] == unix.IPPROTO_UDP && so(p) && (!ok || !so(was)) {
			out[at[1]] = true
		}
	}
	return out
}

// changeOpen changes the host's set of published ports.
func changeOpen(ns netns.NsHandle, t *nftables.Table, before, after []netplan.Published) error {
	c, err := nft.Open(ns)
	if err != nil {
		return err
	}
	open := func(ports []netplan.Published) []nftables.SetElement {
		return elementsOf(slices.DeleteFunc(slices.Clone(ports), func(p netplan.Published) bool { return p.Addrs != nil }), openElement)
	}
	if _, err := nft.ChangeElements(c, openSet(t).Set, open(before), open(after)); err != nil {
		return err
	}
	return c.Flush()
}

// changeMesh applies changes of ports and keepers to one family's table.
func changeMesh(ns netns.NsHandle, t *nftables.Table, before, after []netplan.Published, keep []netplan.Keeper) error {
	c, err := nft.Open(ns)
	if err != nil {
		return err
	}
	if err := changeRanges(c, t, before, after); err != nil {
		return err
	}
	keepers := keeperSet(t)
	for _, k := range keep {
		if nft.Family(k.Addr) != t.Family {
			continue
		}
		change := c.SetAddElements
		if k.Gone {
			change = c.SetDeleteElements
		}
		if err := change(keepers.Set, []nftables.SetElement{{Key: k.Addr.AsSlice()}}); err != nil {
			return fmt.Errorf("update the tasks that see client addresses: %w", err)
		}
	}
	return c.Flush()
}

// Ensure creates or repairs the mesh's namespace, links and rules, or removes all when there
// is no ingress network.
func (m *Mesh) Ensure(p Plan, x *kernel.Report) error {
	m.plan = p
	in := m.plan.State.Ingress()
	addr, err := netip.ParsePrefix(m.plan.State.Node().GetIngressAddr())
	if in == nil || err != nil {
		return m.removeAll(x)
	}
	if refused := m.plan.Refused; refused != nil {
		m.reportNoMesh(refused, x)
		return m.removeAll(x)
	}
	f := m.plan.Switch
	if f == nil {
		return nil
	}
	segment, ok := f.Links[netplan.VNI(in, addr.Addr())]
	if !ok {
		return nil // already reported
	}
	m.refused = ""
	space, err := m.openSpace(x)
	if err != nil || space == nil {
		return err
	}
	if err := m.ensureLinks(space, f, segment.Bridge, addr, x); err != nil {
		return err
	}
	if m.ports == nil {
		for _, w := range m.all() {
			w.Recheck()
		}
	}
	before := m.ports
	m.reclaimIPv6(x)
	m.planRules()
	m.reportTaken(x)
	var errs []error
	if six := m.v6; six.host.Rules != nil && m.plan.State.Node().GetIngressAddr6() == "" &&
		x.Add(kernel.KindRules, "routing mesh: IPv6 rules exist, but the ingress network has no IPv6") {
		errs = append(errs, six.inner.Rules.Remove(space.NS), six.host.Rules.Remove(m.host.NS))
		m.v6 = meshTables{}
	}
	if m.moved && x.Repair {
		m.moved = false
		errs = append(errs, m.write(m.host.NS))
	} else {
		for _, w := range m.families() {
			errs = append(errs, w.inner.Ensure(space.NS, x, "routing mesh"), w.host.Ensure(m.host.NS, x, "routing mesh on the host"))
		}
	}
	if x.Repair { // else nothing was written
		errs = append(errs, m.redirect(before, m.ports), m.forgetFormer(), kernel.Within(space.NS, kernel.ForgetResetFlows))
	}
	return errors.Join(errs...)
}

// reportNoMesh reports why this node is not part of the routing mesh: once in the log, and in every check.
func (m *Mesh) reportNoMesh(why error, x *kernel.Report) {
	if m.refused != why.Error() {
		m.log.Warn("node is not part of the routing mesh: published ports are unreachable on it", slog.Any("error", why))
	}
	m.refused = why.Error()
	x.AddUnrepairable(kernel.KindLink, "routing mesh: no port is published on this node: %v", why)
}
