package netplan

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// Key identifies the attachment of one task to one network.
type Key struct{ Network, Task string }

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Network, o.Network), cmp.Compare(k.Task, o.Task))
}

// set is a set of keys of other maps.
type set[K comparable] map[K]struct{}

// State is a node's view of the swarm's networks: the result of merging all its updates.
type State struct {
	node      *skepv1.LocalNode
	version   uint64
	networks  map[string]*skepv1.OverlayNetwork
	segments  map[string][]Segment // by network
	services  map[string]*skepv1.BalancedService
	policies  map[string]*skepv1.ServicePolicy          // by service
	guards    map[guardKey]*guard                       // cache for Guard
	peers     map[string]map[string]*skepv1.NetworkPeer // by encrypted network and node
	members   map[string]*members                       // by network
	byService map[string]set[*endpoint]
	engines   map[Key]*endpoint // ingress endpoints of Docker Engines
}

// members is the index of one network.
type members struct {
	byTask map[string]*endpoint
	byAddr map[netip.Addr]few
	locals set[netip.Addr] // addresses of local sandboxes
}

// endpoint is an OverlayEndpoint with its addresses parsed. It is immutable, so several
// States may share it.
type endpoint struct {
	*skepv1.OverlayEndpoint

	key     Key
	at      netip.Addr         // address of its node
	v4, v6  netip.Addr         // zero without one
	targets map[portKey]uint16 // of its published ports
}

// few is a list of endpoints that share an address or a name. It usually has one element.
type few []*endpoint

func put[K comparable](m map[K]few, k K, e *endpoint) {
	if has := m[k]; !slices.Contains(has, e) {
		m[k] = append(slices.Clip(has), e)
	}
}

func take[K comparable](m map[K]few, k K, e *endpoint) {
	switch has := m[k]; {
	case len(has) == 1 && has[0] == e:
		delete(m, k)
	case len(has) > 1:
		m[k] = slices.DeleteFunc(slices.Clone(has), func(o *endpoint) bool { return o == e })
	}
}

// inOrder returns the endpoints sorted by task ID.
func (f few) inOrder() few {
	if len(f) < 2 {
		return f
	}
	return slices.SortedFunc(slices.Values(f), func(a, b *endpoint) int { return cmp.Compare(a.key.Task, b.key.Task) })
}

// addr returns the address of the same family as a, or zero.
func (e *endpoint) addr(a netip.Addr) netip.Addr {
	if a.Is4() {
		return e.v4
	}
	return e.v6
}

// NewState returns an empty State.
func NewState() *State {
	return &State{
		node: &skepv1.LocalNode{}, networks: map[string]*skepv1.OverlayNetwork{}, segments: map[string][]Segment{},
		services: map[string]*skepv1.BalancedService{},
		policies: map[string]*skepv1.ServicePolicy{}, guards: map[guardKey]*guard{},
		peers: map[string]map[string]*skepv1.NetworkPeer{}, members: map[string]*members{}, byService: map[string]set[*endpoint]{},
		engines: map[Key]*endpoint{},
	}
}

// Node returns the local node's record. It is never nil.
func (s *State) Node() *skepv1.LocalNode { return s.node }

// Version returns the version of the last update.
func (s *State) Version() uint64 { return s.version }

// Network returns a network, or nil.
func (s *State) Network(id string) *skepv1.OverlayNetwork { return s.networks[id] }

// ServiceName returns the name of a service; empty if it is not known.
func (s *State) ServiceName(id string) string { return s.services[id].GetName() }

// Networks returns the ids of all networks, sorted.
func (s *State) Networks() []string { return slices.Sorted(maps.Keys(s.networks)) }

// Ingress returns the network of the routing mesh, or nil.
func (s *State) Ingress() *skepv1.OverlayNetwork {
	for _, id := range s.Networks() {
		if s.networks[id].GetIngress() {
			return s.networks[id]
		}
	}
	return nil
}

// Snapshot returns everything as one complete update.
func (s *State) Snapshot() *skepv1.NetworkUpdate {
	u := &skepv1.NetworkUpdate{Complete: true, Version: s.version, Node: s.node}
	for _, id := range s.Networks() {
		u.Networks = append(u.Networks, s.networks[id])
	}
	for e := range s.sorted() {
		u.Endpoints = append(u.Endpoints, e.OverlayEndpoint)
	}
	for _, id := range slices.Sorted(maps.Keys(s.services)) {
		u.Services = append(u.Services, s.services[id])
	}
	for _, id := range slices.Sorted(maps.Keys(s.policies)) {
		u.Policies = append(u.Policies, s.policies[id])
	}
	for _, id := range slices.Sorted(maps.Keys(s.peers)) {
		for _, node := range slices.Sorted(maps.Keys(s.peers[id])) {
			u.Peers = append(u.Peers, s.peers[id][node])
		}
	}
	return u
}

// sorted yields all endpoints in the order of their keys.
func (s *State) sorted() iter.Seq[*endpoint] {
	return func(yield func(*endpoint) bool) {
		for _, id := range slices.Sorted(maps.Keys(s.members)) {
			m := s.members[id]
			for _, task := range slices.Sorted(maps.Keys(m.byTask)) {
				if !yield(m.byTask[task]) {
					return
				}
			}
		}
	}
}

// endpoint returns the endpoint with key k, or nil.
func (s *State) endpoint(k Key) *endpoint {
	if m := s.members[k.Network]; m != nil {
		return m.byTask[k.Task]
	}
	return nil
}

// Increment returns u without the records that s already has. A record that is both removed and set counts as set.
// A complete update is converted to a diff, which removes the records that it does not list.
func (s *State) Increment(u *skepv1.NetworkUpdate) *skepv1.NetworkUpdate {
	out := &skepv1.NetworkUpdate{
		Version: u.GetVersion(), Withdrawn: u.GetWithdrawn(),
	}
	if u.GetNode() != nil && !proto.Equal(u.GetNode(), s.node) {
		out.Node = u.GetNode()
	}
	listed := set[string]{}
	for _, n := range u.GetNetworks() {
		listed[n.GetId()] = struct{}{}
		if !proto.Equal(n, s.networks[n.GetId()]) {
			out.Networks = append(out.Networks, n)
		}
	}
	out.RemovedNetworks = removed(s.networks, listed, u.GetRemovedNetworks(), u.GetComplete())
	clear(listed)
	for _, v := range u.GetServices() {
		listed[v.GetId()] = struct{}{}
		if !proto.Equal(v, s.services[v.GetId()]) {
			out.Services = append(out.Services, v)
		}
	}
	out.RemovedServices = removed(s.services, listed, u.GetRemovedServices(), u.GetComplete())
	clear(listed)
	for _, p := range u.GetPolicies() {
		listed[p.GetServiceId()] = struct{}{}
		if !proto.Equal(p, s.policies[p.GetServiceId()]) {
			out.Policies = append(out.Policies, p)
		}
	}
	out.RemovedPolicies = removed(s.policies, listed, u.GetRemovedPolicies(), u.GetComplete())
	s.incrementEndpoints(out, u)
	s.incrementPeers(out, u)
	return out
}

// removed returns the IDs in m that an update removes: those in ids or, if the update is
// complete, all of them. IDs in listed are never removed.
func removed[V any](m map[string]V, listed set[string], ids []string, complete bool) []string {
	if complete {
		ids = slices.Sorted(maps.Keys(m))
	}
	var out []string
	for _, id := range ids {
		_, here := m[id]
		if _, stays := listed[id]; here && !stays {
			out = append(out, id)
		}
	}
	return out
}

// incrementEndpoints implements Increment for endpoints. Removing a network also removes its endpoints.
func (s *State) incrementEndpoints(out, u *skepv1.NetworkUpdate) {
	going := set[Key]{}
	remove := func(k Key) {
		if _, twice := going[k]; !twice && s.endpoint(k) != nil {
			going[k] = struct{}{}
			out.RemovedEndpoints = append(out.RemovedEndpoints, &skepv1.EndpointKey{NetworkId: k.Network, TaskId: k.Task})
		}
	}
	out.Endpoints = make([]*skepv1.OverlayEndpoint, 0, len(u.GetEndpoints()))
	for _, e := range u.GetEndpoints() {
		if had := s.endpoint(keyOf(e.GetKey())); had == nil || !proto.Equal(had.OverlayEndpoint, e) {
			out.Endpoints = append(out.Endpoints, e)
		}
	}
	if !u.GetComplete() && len(u.GetRemovedEndpoints())+len(out.GetRemovedNetworks()) == 0 || len(s.members) == 0 {
		return
	}
	listed := make(set[Key], len(u.GetEndpoints()))
	for _, e := range u.GetEndpoints() {
		listed[keyOf(e.GetKey())] = struct{}{}
	}
	unlisted := func(k Key) {
		if _, stays := listed[k]; !stays {
			remove(k)
		}
	}
	if u.GetComplete() {
		for e := range s.sorted() {
			unlisted(e.key)
		}
		return
	}
	for _, k := range u.GetRemovedEndpoints() {
		unlisted(keyOf(k))
	}
	for _, id := range out.GetRemovedNetworks() {
		if m := s.members[id]; m != nil {
			for _, task := range slices.Sorted(maps.Keys(m.byTask)) {
				unlisted(Key{id, task})
			}
		}
	}
}

func keyOf(k *skepv1.EndpointKey) Key { return Key{k.GetNetworkId(), k.GetTaskId()} }

// merge applies an increment, whose parsed endpoints are in read. Removals come first, because
// Plan.Leaving may both remove and set an endpoint that moves.
func (s *State) merge(u *skepv1.NetworkUpdate, read []*endpoint) {
	s.version = max(s.version, u.GetVersion())
	s.forgetGuards(u)
	if u.GetNode() != nil {
		s.node = u.GetNode()
	}
	for _, k := range u.GetRemovedEndpoints() {
		s.dropEndpoint(keyOf(k))
	}
	for _, id := range u.GetRemovedServices() {
		delete(s.services, id)
	}
	for _, id := range u.GetRemovedNetworks() {
		delete(s.networks, id)
		delete(s.segments, id)
	}
	for _, n := range u.GetNetworks() {
		s.networks[n.GetId()], s.segments[n.GetId()] = n, Segments(n)
	}
	for _, v := range u.GetServices() {
		s.services[v.GetId()] = v
	}
	for _, id := range u.GetRemovedPolicies() {
		delete(s.policies, id)
	}
	for _, p := range u.GetPolicies() {
		s.policies[p.GetServiceId()] = p
	}
	s.makeRoom(read)
	for _, e := range read {
		s.putEndpoint(e)
	}
	s.mergePeers(u)
}

func (s *State) network(id string) *members {
	m := s.members[id]
	if m == nil {
		m = &members{byTask: map[string]*endpoint{}, byAddr: map[netip.Addr]few{}, locals: set[netip.Addr]{}}
		s.members[id] = m
	}
	return m
}

// makeRoom preallocates the indexes of networks that are about to gain many endpoints.
func (s *State) makeRoom(read []*endpoint) {
	const many = 1000
	if len(read) < many {
		return
	}
	coming := map[string]int{}
	for _, e := range read {
		coming[e.key.Network]++
	}
	for id, n := range coming {
		m := s.network(id)
		if n < many || n < len(m.byTask) {
			continue
		}
		m.byTask, m.byAddr = grown(m.byTask, n), grown(m.byAddr, n)
	}
}

func grown[K comparable, V any](m map[K]V, by int) map[K]V {
	out := make(map[K]V, len(m)+by)
	maps.Copy(out, m)
	return out
}

func (s *State) putEndpoint(e *endpoint) {
	s.dropEndpoint(e.key)
	m := s.network(e.key.Network)
	m.byTask[e.key.Task] = e
	for _, a := range [...]netip.Addr{e.v4, e.v6} {
		if a.IsValid() {
			put(m.byAddr, a, e)
		}
	}
	if id := e.GetServiceId(); id != "" {
		link(s.byService, id, e)
	}
	if e.GetLeadsToPublished() {
		s.engines[e.key] = e
	}
}

func (s *State) dropEndpoint(k Key) {
	e := s.endpoint(k)
	if e == nil {
		return
	}
	m := s.members[k.Network]
	delete(m.byTask, k.Task)
	delete(s.engines, k)
	for _, a := range [...]netip.Addr{e.v4, e.v6} {
		take(m.byAddr, a, e)
	}
	unlink(s.byService, e.GetServiceId(), e)
	if len(m.byTask)+len(m.locals) == 0 {
		delete(s.members, k.Network)
	}
}

func readEndpoint(msg *skepv1.OverlayEndpoint) *endpoint {
	e := &endpoint{OverlayEndpoint: msg, key: keyOf(msg.GetKey()), targets: readTargets(msg.GetPorts())}
	e.at, _ = netip.ParseAddr(msg.GetNodeAddr())
	for _, text := range msg.GetAddresses() {
		switch a := prefixAddr(text); {
		case a.Is4():
			e.v4 = a
		case a.Is6():
			e.v6 = a
		}
	}
	return e
}

func readEndpoints(list []*skepv1.OverlayEndpoint) []*endpoint {
	out := make([]*endpoint, len(list))
	for i, msg := range list {
		out[i] = readEndpoint(msg)
	}
	return out
}

// prefixAddr parses an address with an optional prefix length. It returns zero if text is invalid.
func prefixAddr(text string) netip.Addr {
	text, _, _ = strings.Cut(text, "/")
	a, _ := netip.ParseAddr(text)
	return a.Unmap()
}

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
