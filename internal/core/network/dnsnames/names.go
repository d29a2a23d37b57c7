// Package dnsnames resolves DNS names for containers. It maps the names of the services, tasks
// and containers in their networks to addresses, and addresses back to names.
//
// The caller owns a Table and synchronizes access to it. Other packages supply its contents
// and serve the queries.
package dnsnames

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Network is a network in which names are resolved.
type Network struct {
	ID, Name string
	// Ingress is set for the ingress network, which has no names: publishing a port does not
	// let services discover each other.
	Ingress bool `json:",omitempty"`
	// Shared is set if services of all teams may use the network. It is searched after the others.
	Shared  bool           `json:",omitempty"`
	Subnets []netip.Prefix `json:",omitempty"`
}

// Service is a service with its VIPs.
type Service struct {
	ID, Name string
	Stack    string `json:",omitempty"`
	// Virtual is set if the service's name resolves to its VIPs rather than to its tasks.
	Virtual bool  `json:",omitempty"`
	VIPs    []VIP `json:",omitempty"`
}

// VIP is the address of a service in one network.
type VIP struct {
	Network string
	Addr    netip.Addr
}

// Key identifies one endpoint of one task.
type Key struct{ Network, Task string }

// Endpoint is a container in one network.
type Endpoint struct {
	Key

	// Service is empty for a standalone container.
	Service string `json:",omitempty"`
	// Name is the container's name. It is empty if the endpoint does not belong to a container.
	Name string `json:",omitempty"`
	// Aliases are the service's aliases, or those of a standalone container.
	Aliases []string `json:",omitempty"`
	// Names are the container's hostname and IDs. A task has them while it is starting or running.
	Names []string     `json:",omitempty"`
	Addrs []netip.Addr `json:",omitempty"`
	// Filtered is set if the endpoint must not get further names from a Local.
	Filtered bool `json:",omitempty"`
	// Routable is set while the endpoint may receive new connections.
	Routable bool `json:",omitempty"`
	// Discoverable is set if tasks.SERVICE includes it before that.
	Discoverable bool `json:",omitempty"`
}

// Place is an address in a network.
type Place struct {
	Network string
	Addr    netip.Addr
}

// Local holds additional Names for the endpoint at a Place that are known only on its own node.
type Local struct {
	Place

	Names []string
}

// Update is a change to a Table. A record that is both removed and set counts as set.
type Update struct {
	// Complete means that the update replaces the entire contents of the Table.
	Complete      bool       `json:",omitempty"`
	Networks      []Network  `json:",omitempty"`
	GoneNetworks  []string   `json:",omitempty"`
	Services      []Service  `json:",omitempty"`
	GoneServices  []string   `json:",omitempty"`
	Endpoints     []Endpoint `json:",omitempty"`
	GoneEndpoints []Key      `json:",omitempty"`
	Locals        []Local    `json:",omitempty"`
	GoneLocals    []Place    `json:",omitempty"`
}

// Empty reports whether an update changes nothing.
func (u Update) Empty() bool {
	return !u.Complete && len(u.Networks)+len(u.GoneNetworks)+len(u.Services)+len(u.GoneServices)+
		len(u.Endpoints)+len(u.GoneEndpoints)+len(u.Locals)+len(u.GoneLocals) == 0
}

type set[K comparable] map[K]struct{}

// Table holds all known names. The zero value is an empty table.
type Table struct {
	networks map[string]Network
	services map[string]Service
	named    map[string]set[string] // ids of services by name
	members  map[string]*members    // by network
	tasks    map[string]set[*Endpoint]
}

// members is the index of one network.
type members struct {
	byTask  map[string]*Endpoint
	byAddr  map[netip.Addr][]*Endpoint
	byName  map[string][]*Endpoint // by container name and task ID
	byAlias map[string][]*Endpoint
	bySelf  map[string][]*Endpoint // by Endpoint.Names
	locals  map[netip.Addr]Local
	local   map[string][]netip.Addr // addresses of locals, by name
}

// Merge applies an update. Its cost is proportional to the size of the update.
func (t *Table) Merge(u Update) {
	if u.Complete || t.networks == nil {
		*t = Table{
			networks: map[string]Network{}, services: map[string]Service{}, named: map[string]set[string]{}, members: map[string]*members{},
			tasks: map[string]set[*Endpoint]{},
		}
	}
	for _, k := range u.GoneEndpoints {
		t.dropEndpoint(k)
	}
	for _, id := range u.GoneServices {
		t.dropService(id)
	}
	for _, id := range u.GoneNetworks {
		delete(t.networks, id)
	}
	for _, p := range u.GoneLocals {
		t.dropLocal(p)
	}
	for _, n := range u.Networks {
		t.networks[n.ID] = n
	}
	for _, s := range u.Services {
		t.dropService(s.ID)
		t.services[s.ID] = s
		link(t.named, lower(s.Name), s.ID)
	}
	for i := range u.Endpoints {
		t.putEndpoint(&u.Endpoints[i])
	}
	for _, l := range u.Locals {
		t.dropLocal(l.Place)
		m := t.at(l.Network)
		m.locals[l.Addr] = l
		for _, name := range l.Names {
			put(m.local, lower(name), l.Addr)
		}
	}
}

// Snapshot returns the whole table as one complete update, in a deterministic order.
func (t *Table) Snapshot() Update {
	u := Update{Complete: true}
	for _, id := range slices.Sorted(maps.Keys(t.networks)) {
		u.Networks = append(u.Networks, t.networks[id])
	}
	for _, id := range slices.Sorted(maps.Keys(t.services)) {
		u.Services = append(u.Services, t.services[id])
	}
	for _, id := range slices.Sorted(maps.Keys(t.members)) {
		m := t.members[id]
		for _, task := range slices.Sorted(maps.Keys(m.byTask)) {
			u.Endpoints = append(u.Endpoints, *m.byTask[task])
		}
		for _, a := range slices.SortedFunc(maps.Keys(m.locals), netip.Addr.Compare) {
			u.Locals = append(u.Locals, m.locals[a])
		}
	}
	return u
}

// Empty reports whether the table is empty.
func (t *Table) Empty() bool { return len(t.networks)+len(t.services)+len(t.members) == 0 }

func (t *Table) dropService(id string) {
	if s, known := t.services[id]; known {
		unlink(t.named, lower(s.Name), id)
		delete(t.services, id)
	}
}

func (t *Table) at(network string) *members {
	m := t.members[network]
	if m == nil {
		m = &members{
			byTask: map[string]*Endpoint{}, byAddr: map[netip.Addr][]*Endpoint{}, byName: map[string][]*Endpoint{},
			byAlias: map[string][]*Endpoint{},
			bySelf:  map[string][]*Endpoint{}, locals: map[netip.Addr]Local{}, local: map[string][]netip.Addr{},
		}
		t.members[network] = m
	}
	return m
}

// each calls byAddr or byName for every index entry of an endpoint.
func (m *members) each(e *Endpoint, byAddr func(netip.Addr), byName func(map[string][]*Endpoint, string)) {
	for _, a := range e.Addrs {
		byAddr(a)
	}
	if e.Name != "" {
		byName(m.byName, lower(e.Name))
		byName(m.byName, lower(e.Task))
	}
	for _, name := range e.Aliases {
		byName(m.byAlias, lower(name))
	}
	for _, name := range e.Names {
		byName(m.bySelf, lower(name))
	}
}

func (t *Table) putEndpoint(e *Endpoint) {
	t.dropEndpoint(e.Key)
	m := t.at(e.Network)
	m.byTask[e.Task] = e
	m.each(e, func(a netip.Addr) { put(m.byAddr, a, e) }, func(in map[string][]*Endpoint, name string) { put(in, name, e) })
	if e.Service != "" {
		link(t.tasks, e.Service, e)
	}
}

func (t *Table) dropEndpoint(k Key) {
	m := t.members[k.Network]
	if m == nil || m.byTask[k.Task] == nil {
		return
	}
	e := m.byTask[k.Task]
	delete(m.byTask, k.Task)
	m.each(e, func(a netip.Addr) { take(m.byAddr, a, e) }, func(in map[string][]*Endpoint, name string) { take(in, name, e) })
	unlink(t.tasks, e.Service, e)
	t.tidy(k.Network)
}

func (t *Table) dropLocal(p Place) {
	m := t.members[p.Network]
	if m == nil {
		return
	}
	for _, name := range m.locals[p.Addr].Names {
		take(m.local, lower(name), p.Addr)
	}
	delete(m.locals, p.Addr)
	t.tidy(p.Network)
}

// tidy deletes the index of a network if it is empty.
func (t *Table) tidy(network string) {
	if m := t.members[network]; len(m.byTask)+len(m.locals) == 0 {
		delete(t.members, network)
	}
}

func lower(name string) string { return strings.ToLower(name) }

func link[K, V comparable](m map[K]set[V], k K, v V) {
	if m[k] == nil {
		m[k] = set[V]{}
	}
	m[k][v] = struct{}{}
}

func unlink[K, V comparable](m map[K]set[V], k K, v V) {
	delete(m[k], v)
	if len(m[k]) == 0 {
		delete(m, k)
	}
}

// put and take maintain slices rather than sets, because a name or address usually has one owner.
// An endpoint that has the same name twice is listed twice.
func put[K, V comparable](m map[K][]V, k K, v V) { m[k] = append(m[k], v) }

func take[K, V comparable](m map[K][]V, k K, v V) {
	m[k] = slices.DeleteFunc(m[k], func(o V) bool { return o == v })
	if len(m[k]) == 0 {
		delete(m, k)
	}
}
