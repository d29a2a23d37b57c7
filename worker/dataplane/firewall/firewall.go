package firewall

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/worker/dataplane/kernel"
	"github.com/skep-dev/skep/worker/dataplane/nft"
)

// AllowCommand lets containers' packets through the other firewalls of a machine.
const AllowCommand = "skep net allow"

// Others are the other firewalls of one machine. One goroutine uses them at a time.
type Others struct {
	host *kernel.Space
	// mark begins the names of Skep's tables, and is the comment of its rules in others' chains.
	mark string
	// bridge and mesh are the links by which packets of containers pass this machine.
	bridge, mesh string
	log          *slog.Logger

	gen     uint32 // of nftables' rules when they were looked at; zero: not yet
	ways    Ways   // what they were asked about
	found   findings
	blocked string // what all firewalls drop, and where; empty if nothing
	failed  string // why they could not be looked at or changed; empty if they could
}

// New returns what finds and changes the other firewalls of the machine that host belongs to. Skep's
// tables begin with the name of its bridge; mesh is the link to the routing mesh.
func New(host *kernel.Space, bridge, mesh string, log *slog.Logger) *Others {
	return &Others{host: host, mark: bridge, bridge: bridge, mesh: mesh, log: log}
}

// Ways are the addresses that containers' packets have on their way through this machine, and whether a
// person has let them through.
type Ways struct {
	Container netip.Addr
	// mesh and mesh6 are the routing mesh's; zero without one.
	Mesh, Mesh6 netip.Addr
	Allowed     bool

	// Ports are where Peers, the other nodes in order, send to this node's address Addr. Without peers, a machine of the same
	// network stands in for them.
	Ports []Port
	Peers []netip.Addr
	Addr  netip.Addr
	// PortsAllowed is Allowed for these packets.
	PortsAllowed bool
}

// allows reports whether rules may be added for a packet.
func (w Ways) allows(p passage) bool {
	if p.input() {
		return w.PortsAllowed
	}
	return w.Allowed
}

// findings are what the nftables of others do. The texts name chains and packets, and are empty if there are none.
type findings struct {
	dropped string // of containers and of the swarm's nodes
	closed  string // of nodes that may join
	// pending is set if Skep may add rules for some of it, and has not because it only looked.
	pending bool
	// command lets everything pass firewalld, if only firewalld can change its table.
	command string
}

// Closed says which ports a node that joins would find closed, and where; empty if none.
func (o *Others) Closed() string { return o.found.closed }

// Command returns what an administrator has to run because Skep cannot add its rules; empty if nothing.
func (o *Others) Command() string { return o.found.command }

// Knows reports whether the last look was told of a peer.
func (o *Others) Knows(peer netip.Addr) bool {
	_, ok := slices.BinarySearchFunc(o.ways.Peers, peer, netip.Addr.Compare)
	return ok
}

// Blocked says which packets of containers are dropped, and where; empty if none are.
func (o *Others) Blocked() string { return o.blocked }

// Recheck has the next look read all rules, even if nobody has changed any.
func (o *Others) Recheck() { o.gen = 0 }

// Opened returns the chains of others that have rules of ours.
func (o *Others) Opened() ([]string, error) {
	f, err := o.read()
	if err != nil {
		return nil, err
	}
	rules, err := f.marked(o.mark, o.inputMark())
	var out []string
	for _, r := range rules {
		out = append(out, (&obstacle{chain: r.Chain}).String())
	}
	return slices.Compact(out), err
}

// read opens the rules of others.
func (o *Others) read() (*foreign, error) {
	return readForeign(o.host.NS, func(t *nftables.Table) bool { return strings.HasPrefix(t.Name, o.mark) })
}

// Ensure looks what other firewalls do with containers' packets, when any rule of this machine has
// changed. It lets them pass where a person has allowed it, else it says what is dropped.
func (o *Others) Ensure(w Ways, x *kernel.Report) error {
	var gen uint32
	if err := kernel.Within(o.host.NS, func() (err error) { gen, err = nft.Generation(); return err }); err != nil {
		return err
	}
	if o.gen != gen || !reflect.DeepEqual(w, o.ways) {
		found, err := o.openAll(w, x)
		if err != nil {
			return err
		}
		o.gen, o.ways, o.found = gen, w, found
		if found.pending {
			o.gen = 0 // it is mended by the next that may
		}
	}
	legacy, err := o.openLegacy(w, x)
	if err != nil {
		return err
	}
	blocked := strings.Trim(o.found.dropped+"; "+legacy, "; ")
	known := blocked == o.blocked
	o.blocked = blocked
	switch {
	case blocked == "":
	case o.found.command != "":
		x.Say(kernel.KindRules, "%s: run on this node: %s", blocked, o.found.command)
	case w.Allowed && w.PortsAllowed:
		x.Say(kernel.KindRules, "%s", blocked)
	default:
		x.Say(kernel.KindRules, "%s: run `%s` on this node", blocked, AllowCommand)
		if !known {
			o.log.Warn("another firewall of this machine drops packets of containers: run `"+AllowCommand+"` here", slog.String("dropped", blocked))
		}
	}
	return nil
}

// Watch is ensure for the regular comparison. What others do must never keep this node from its own
// work, so a failure is only said.
func (o *Others) Watch(w Ways, x *kernel.Report) {
	text := ""
	if err := o.Ensure(w, x); err != nil {
		text = err.Error()
		x.Say(kernel.KindRules, "other firewalls of this node: %s", text)
	}
	if text != "" && text != o.failed {
		o.log.Warn("it is not known whether other firewalls of this machine let packets of containers pass", slog.String("error", text))
	}
	o.failed = text
}

// maxOpened bounds how many rules that drop packets are passed by for one kind of packet.
const maxOpened = 16

// openAll returns what is dropped, after it has let pass what may.
func (o *Others) openAll(w Ways, x *kernel.Report) (found findings, err error) {
	f, err := o.read()
	if err != nil {
		return found, err
	}
	outside := o.outside()
	arrivals := o.arrivals(w, outside)
	if w.PortsAllowed && x.Repair {
		if err := o.closeUnused(f, arrivals); err != nil {
			return found, err
		}
	}
	found.pending = w.PortsAllowed && !x.Repair
	dropped, closed := map[string][]string{}, map[string][]string{} // kinds of packets, by chain
	firewalld := false
	for _, p := range append(o.passages(w, outside), arrivals...) {
		for _, base := range f.deciding(p) {
			owned := f.owned(base.Table)
			may := w.allows(p) && !owned
			at, err := o.pass(f, base, p, may && p.opens() && x.Repair, x)
			switch {
			case err != nil:
				return found, err
			case at == nil:
				continue
			case !p.standIn:
				dropped[at.String()] = append(dropped[at.String()], p.String())
			case !may:
				closed[at.String()] = append(closed[at.String()], p.String())
			}
			found.pending = found.pending || may && p.opens()
			firewalld = firewalld || owned && base.Table.Name == "firewalld"
		}
	}
	found.dropped, found.closed = describe(dropped), describe(closed)
	if firewalld {
		found.command = o.firewalldCommand(f.zone, w.Ports)
	}
	return found, nil
}

// pass returns where a base chain drops a packet; nil if nowhere. With open it first adds rules that accept the packet.
func (o *Others) pass(f *foreign, base *nftables.Chain, p passage, open bool, x *kernel.Report) (*obstacle, error) {
	rules, mark := passes(o.bridge, o.mesh), o.mark
	if p.input() {
		rules, mark = admit(p, base), o.inputMark()
	}
	for opened := 0; ; opened++ {
		at, err := f.stops(base, p)
		if err != nil || at == nil || !open || opened == maxOpened {
			return at, err
		}
		x.Add(kernel.KindRules, "%s drops %s", at, p)
		if err := f.open(at, rules, mark); err != nil {
			return nil, err
		}
	}
}

// describe says which kinds of packets each chain drops.
func describe(dropped map[string][]string) string {
	var told []string
	for _, chain := range slices.Sorted(maps.Keys(dropped)) {
		kinds := dropped[chain]
		slices.Sort(kinds)
		kinds = slices.Compact(kinds)
		if len(kinds) > 1 { // without connections there are no answers
			kinds = slices.DeleteFunc(kinds, func(k string) bool { return k == answersText })
		}
		text := strings.Join(kinds, " and ")
		told = append(told, chain+" drops "+strings.ReplaceAll(text, fromNodes+" and ", " and "))
	}
	return strings.Join(told, "; ")
}

// openLegacy does for the old iptables what openAll does.
func (o *Others) openLegacy(w Ways, x *kernel.Report) (dropped string, err error) {
	links := []string{o.bridge, o.mesh}
	err = kernel.Within(o.host.NS, func() error {
		drops, err := legacyDrops(links...)
		if err != nil || !drops {
			return err
		}
		dropped = "chain FORWARD of " + LegacyProgram + " drops packets of containers"
		if !w.Allowed || !x.Repair {
			return nil
		}
		x.Add(kernel.KindRules, "%s", dropped)
		dropped = ""
		return changeLegacy(true, o.mark, links...)
	})
	return dropped, err
}

// Close takes our rules out of others' chains.
func (o *Others) Close() error {
	f, err := o.read()
	if err != nil {
		return err
	}
	rules, err := f.marked(o.mark, o.inputMark())
	for _, r := range rules {
		err = errors.Join(err, f.c.DelRule(r))
	}
	err = errors.Join(err, kernel.Within(o.host.NS, func() error {
		if !legacyUsed() {
			return nil
		}
		return changeLegacy(false, o.mark, o.bridge, o.mesh)
	}))
	if err != nil || len(rules) == 0 {
		return err
	}
	if err := f.c.Flush(); err != nil {
		return fmt.Errorf("remove rules from other firewalls: %w", err)
	}
	return nil
}

// outside names the link that leads to the rest of the world.
func (o *Others) outside() string {
	const usual = "eth0"
	routes, err := kernel.Dump(func() ([]netlink.Route, error) { return o.host.Handle.RouteList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return usual
	}
	routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return r.Dst != nil && !r.Dst.IP.IsUnspecified() })
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return cmp.Compare(a.Priority, b.Priority) })
	for _, r := range routes {
		if link, err := o.host.Handle.LinkByIndex(r.LinkIndex); err == nil {
			return link.Attrs().Name
		}
	}
	return usual
}
