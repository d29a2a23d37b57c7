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

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// AllowCommand lets containers' packets through the other firewalls of a machine.
const AllowCommand = "skep net allow"

// Others are the other firewalls of one machine. One goroutine uses them at a time.
type Others struct {
	host *kernel.Space
	// mark is the name prefix of Skep's tables, and the comment on its rules in other firewalls' chains.
	mark string
	// bridge and mesh are the links by which packets of containers pass this machine.
	bridge, mesh string
	log          *slog.Logger

	gen     uint32  // nftables generation at the last evaluation; zero before the first
	traffic Traffic // input of the last evaluation
	found   findings
	blocked string // what all firewalls drop, and where; empty if nothing
	failed  string // why they could not be read or changed; empty on success
}

// New returns an Others that inspects and modifies the other firewalls in host. bridge is the name of Skep's bridge
// and the prefix of its tables; mesh is the link to the routing mesh.
func New(host *kernel.Space, bridge, mesh string, log *slog.Logger) *Others {
	return &Others{host: host, mark: bridge, bridge: bridge, mesh: mesh, log: log}
}

// Traffic holds the addresses that container packets have as they cross this host, and whether an administrator has
// allowed them.
type Traffic struct {
	// Container6 is zero unless a container has a port for IPv6 clients.
	Container, Container6 netip.Addr
	// Mesh and Mesh6 are the routing mesh's addresses; zero without one.
	Mesh, Mesh6 netip.Addr
	Allowed     bool

	// Ports are the ports at which Peers, the sorted addresses of other nodes, reach this node's address Addr. Without
	// peers, another address of the same subnet stands in for them.
	Ports []Port
	Peers []netip.Addr
	Addr  netip.Addr
	// Proxies are addresses of the proxies that the HTTPS router trusts.
	Proxies []netip.Addr
	// PortsAllowed is Allowed for these packets.
	PortsAllowed bool
}

// allows reports whether rules may be added for a packet.
func (w Traffic) allows(p testPacket) bool {
	if p.input() {
		return w.PortsAllowed
	}
	return w.Allowed
}

// findings is the result of evaluating other nftables tables. Its texts name chains and packets; empty means none.
type findings struct {
	dropped string // of containers and of the swarm's nodes
	closed  string // of nodes that may join
	// pending is set if Skep may add rules for some of these packets, but has not because the check was read-only.
	pending bool
	// command lets everything pass firewalld, if only firewalld can change its table.
	command string
}

// Closed describes which ports a joining node would find closed, and where; empty if none.
func (o *Others) Closed() string { return o.found.closed }

// Command returns what an administrator has to run because Skep cannot add its rules; empty if nothing.
func (o *Others) Command() string { return o.found.command }

// Knows reports whether the last evaluation included peer.
func (o *Others) Knows(peer netip.Addr) bool {
	_, ok := slices.BinarySearchFunc(o.traffic.Peers, peer, netip.Addr.Compare)
	return ok
}

// Blocked describes which container packets are dropped, and where; empty if none are.
func (o *Others) Blocked() string { return o.blocked }

// Recheck forces the next evaluation to read all rules, even if none has changed.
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

// Ensure evaluates how other firewalls treat container packets, if any rule on the host has changed. It adds accept
// rules where an administrator has allowed that, and otherwise reports what is dropped.
func (o *Others) Ensure(w Traffic, x *kernel.Report) error {
	var gen uint32
	if err := kernel.Within(o.host.NS, func() (err error) { gen, err = nft.Generation(); return err }); err != nil {
		return err
	}
	if o.gen != gen || !reflect.DeepEqual(w, o.traffic) {
		found, err := o.openAll(w, x)
		if err != nil {
			return err
		}
		o.gen, o.traffic, o.found = gen, w, found
		if found.pending {
			o.gen = 0 // the next call with Repair set fixes it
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
		x.AddUnrepairable(kernel.KindRules, "%s: run on this node: %s", blocked, o.found.command)
	case w.Allowed && w.PortsAllowed:
		x.AddUnrepairable(kernel.KindRules, "%s", blocked)
	default:
		x.AddUnrepairable(kernel.KindRules, "%s: run `%s` on this node", blocked, AllowCommand)
		if !known {
			o.log.Warn("another firewall on this host drops container traffic: run `"+AllowCommand+"` here", slog.String("dropped", blocked))
		}
	}
	return nil
}

// Watch calls Ensure for the periodic check. Other firewalls must never block this node's own work, so a failure is
// only logged.
func (o *Others) Watch(w Traffic, x *kernel.Report) {
	text := ""
	if err := o.Ensure(w, x); err != nil {
		text = err.Error()
		x.AddUnrepairable(kernel.KindRules, "other firewalls of this node: %s", text)
	}
	if text != "" && text != o.failed {
		o.log.Warn("cannot determine whether other firewalls on this host allow container traffic", slog.String("error", text))
	}
	o.failed = text
}

// maxOpened limits how many drop rules are bypassed for one kind of packet.
const maxOpened = 16

// openAll adds the accept rules that are allowed, and returns what is still dropped.
func (o *Others) openAll(w Traffic, x *kernel.Report) (found findings, err error) {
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
	for _, p := range append(o.testPackets(w, outside), arrivals...) {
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
func (o *Others) pass(f *foreign, base *nftables.Chain, p testPacket, open bool, x *kernel.Report) (*obstacle, error) {
	rules, mark := acceptRules(o.bridge, o.mesh), o.mark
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

// describe lists the kinds of packets that each chain drops.
func describe(dropped map[string][]string) string {
	var parts []string
	for _, chain := range slices.Sorted(maps.Keys(dropped)) {
		kinds := dropped[chain]
		slices.Sort(kinds)
		kinds = slices.Compact(kinds)
		if len(kinds) > 1 { // replies are irrelevant if the connections themselves are dropped
			kinds = slices.DeleteFunc(kinds, func(k string) bool { return k == repliesText })
		}
		for i := range len(kinds) - 1 { // of consecutive ports with the same origin, only the last names it
			for _, origin := range []string{fromNodes, toRouter} {
				if strings.HasSuffix(kinds[i+1], origin) {
					kinds[i] = strings.TrimSuffix(kinds[i], origin)
				}
			}
		}
		parts = append(parts, chain+" drops "+strings.Join(kinds, " and "))
	}
	return strings.Join(parts, "; ")
}

// openLegacy is openAll for legacy iptables.
func (o *Others) openLegacy(w Traffic, x *kernel.Report) (dropped string, err error) {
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

// outside returns the name of the host's uplink.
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
