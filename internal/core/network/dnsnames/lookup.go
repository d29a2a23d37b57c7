package dnsnames

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

// Answer is the result of resolving a name.
type Answer struct {
	// Known is set if the name exists, even if it currently has no reachable address.
	Known bool
	// Addrs holds the IPv4 and IPv6 addresses, sorted.
	Addrs []netip.Addr
}

// Lookup resolves a name for a container attached to networks. They are searched in order, shared ones last, and
// the first that yields an address wins. A name may be qualified with the network name as its last label.
func (t *Table) Lookup(networks []string, name string) Answer {
	return t.search(networks, name, t.lookup)
}

// LookupFor is Lookup for a task of a stack. If a service of that stack has the name, no other one is considered, even
// while that service has no tasks.
func (t *Table) LookupFor(stack string, networks []string, name string) Answer {
	if stack != "" {
		own := t.search(networks, name, func(network, name string) Answer { return t.lookupInStack(stack, network, name) })
		if own.Known {
			return own
		}
	}
	return t.Lookup(networks, name)
}

// StackOf returns the stack of the task whose container is named SERVICE.SLOT.ID, or "" for any other name.
func (t *Table) StackOf(container string) string {
	if parts := strings.Split(container, "."); len(parts) == 3 && len(parts[2]) == model.IDLength {
		for id := range t.named[lower(parts[0])] {
			return t.services[id].Stack
		}
	}
	return ""
}

// lookupInStack looks in one network for the aliases of a stack's services.
func (t *Table) lookupInStack(stack, network, name string) Answer {
	name, tasks := strings.CutPrefix(name, "tasks.")
	services := set[string]{}
	if m := t.members[network]; m != nil {
		for _, e := range m.byAlias[name] {
			services[e.Service] = struct{}{}
		}
	}
	var a Answer
	// Aliases are stored on task endpoints, so a service without tasks is found by its full name.
	for id := range t.named[lower(stack)+"_"+name] {
		s := t.services[id]
		inNetwork := slices.ContainsFunc(s.VIPs, func(v VIP) bool { return v.Network == network })
		if s.Stack == stack && len(t.tasks[id]) == 0 && (inNetwork || !s.Virtual) {
			services[id], a.Known = struct{}{}, true
		}
	}
	for id := range services {
		switch {
		case t.services[id].Stack != stack:
		case tasks:
			a.tasks(t, network, id)
		default:
			a.service(t, network, id)
		}
	}
	return a
}

func (t *Table) search(networks []string, name string, lookup func(network, name string) Answer) Answer {
	name = lower(strings.TrimSuffix(name, "."))
	var answer Answer
	for _, id := range t.sharedLast(networks) {
		n := t.networks[id]
		if n.Ingress {
			continue
		}
		a := lookup(id, name)
		if short, ok := strings.CutSuffix(name, "."+lower(n.Name)); ok && !a.Known {
			a = lookup(id, short)
		}
		answer.Known = answer.Known || a.Known
		if len(a.Addrs) > 0 {
			slices.SortFunc(a.Addrs, netip.Addr.Compare)
			answer.Addrs = slices.Compact(a.Addrs)
			break
		}
	}
	return answer
}

// sharedLast returns networks with the shared ones at the end, so that other teams cannot answer for a container's own.
func (t *Table) sharedLast(networks []string) []string {
	shared := func(id string) bool { return t.networks[id].Shared }
	if !slices.ContainsFunc(networks, shared) {
		return networks
	}
	return slices.Concat(slices.DeleteFunc(slices.Clone(networks), shared),
		slices.DeleteFunc(slices.Clone(networks), func(id string) bool { return !shared(id) }))
}

// lookup resolves a name in one network. Service names, container names and aliases take precedence over
// hostnames: if every task of the service db has the hostname "db", that must not bypass the VIP.
func (t *Table) lookup(network, name string) Answer {
	var a Answer
	for id := range t.named[name] {
		a.service(t, network, id)
	}
	rest, tasks := strings.CutPrefix(name, "tasks.")
	if tasks {
		for id := range t.named[rest] {
			a.tasks(t, network, id)
		}
	}
	m := t.members[network]
	if m == nil {
		return a
	}
	services := set[string]{}
	for _, e := range m.byAlias[name] {
		if e.Service != "" {
			services[e.Service] = struct{}{}
		} else {
			a.endpoint(e)
		}
	}
	for id := range services {
		a.service(t, network, id)
	}
	for _, e := range m.byName[name] {
		a.endpoint(e)
	}
	if tasks {
		for _, e := range m.byAlias[rest] {
			a.peer(e)
		}
	}
	if a.Known {
		return a
	}
	for _, e := range m.bySelf[name] {
		a.endpoint(e)
	}
	for _, addr := range m.local[name] {
		for _, e := range m.byAddr[addr] {
			if !e.Filtered {
				a.endpoint(e)
			}
		}
	}
	if len(a.Addrs) == 0 { // no task of this name is healthy yet
		for _, e := range m.bySelf[name] {
			a.Addrs = append(a.Addrs, e.Addrs...)
		}
	}
	return a
}

// service adds the addresses that a service's name resolves to.
func (a *Answer) service(t *Table, network, id string) {
	s := t.services[id]
	own := false
	for _, v := range s.VIPs {
		if v.Network == network {
			own, a.Known = true, true
			a.Addrs = append(a.Addrs, v.Addr)
		}
	}
	if own || s.Virtual {
		return
	}
	for e := range t.tasks[id] {
		if e.Network == network {
			a.endpoint(e)
		}
	}
}

// tasks adds the tasks of a service, for tasks.SERVICE.
func (a *Answer) tasks(t *Table, network, id string) {
	for e := range t.tasks[id] {
		if e.Network == network {
			a.peer(e)
		}
	}
}

// peer is like endpoint, but includes a task that has yet to listen. Some programs look for their peers first.
func (a *Answer) peer(e *Endpoint) {
	a.Known = true
	if e.Routable || e.Discoverable {
		a.Addrs = append(a.Addrs, e.Addrs...)
	}
}

func (a *Answer) endpoint(e *Endpoint) {
	a.Known = true
	if e.Routable {
		a.Addrs = append(a.Addrs, e.Addrs...)
	}
}

// Reverse returns the name of an address, such as "web.1.x.net", and reports whether the address
// belongs to one of the networks.
func (t *Table) Reverse(networks []string, a netip.Addr) (name string, authoritative bool) {
	for _, id := range networks {
		n := t.networks[id]
		authoritative = authoritative || slices.ContainsFunc(n.Subnets, func(p netip.Prefix) bool { return p.Contains(a) })
		m := t.members[id]
		if m == nil {
			continue
		}
		at := slices.SortedFunc(slices.Values(m.byAddr[a]), func(x, y *Endpoint) int { return cmp.Compare(x.Task, y.Task) })
		for _, e := range at {
			if e.Name != "" && e.Routable {
				return e.Name + "." + n.Name, true
			}
		}
	}
	if !authoritative {
		return "", false
	}
	for _, sid := range slices.Sorted(maps.Keys(t.services)) {
		for _, id := range networks {
			if slices.Contains(t.services[sid].VIPs, VIP{id, a}) {
				return t.services[sid].Name + "." + t.networks[id].Name, true
			}
		}
	}
	return "", true
}
