package netplan

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// Plan lists the operations that a node must perform for one update. Its fields are in execution
// order, so that traffic is never directed to an address that is not yet, or no longer,
// reachable. All operations are idempotent.
type Plan struct {
	// Leaving is applied to DNS first, so that the records it removes stop resolving.
	Leaving *skepv1.NetworkUpdate
	// Route lists endpoints on other nodes that appeared or moved.
	Route []Forward
	// Balance lists the VIPs whose backends changed, and Publish the routing mesh ports that changed.
	Balance []Balance
	Publish []Published
	// Keep lists the task addresses for which source address preservation was turned on or off.
	Keep []Keeper
	// Engines is set when Docker Engines joined or left the ingress network.
	Engines bool
	// Update is applied to DNS at this point, so that the records it adds start resolving.
	Update *skepv1.NetworkUpdate
	// End lists the addresses whose connections must be terminated because their endpoint is gone.
	End []End
	// Unroute lists endpoints that are no longer on other nodes.
	Unroute []Forward
	// Revoked is set when network policies may have become stricter. Connections they now deny must be terminated.
	Revoked bool
	// Node is set when something about the node itself changed.
	Node bool
	// Networks lists networks that changed or are gone.
	Networks []string
	// Encrypted lists the encrypted networks whose peers or their endpoints changed. Additions
	// must be applied before Balance, and removals together with Unroute.
	Encrypted []string
}

// End is an address in a network whose endpoint is gone.
type End struct {
	Network string
	Addr    netip.Addr
	// Name is that of the endpoint that had the address.
	Name string
}

// Merge applies an update and returns the resulting Plan. Its cost is proportional to the size
// of the update, not of the state, unless the update is complete or changes the local node or
// a network.
func (s *State) Merge(u *skepv1.NetworkUpdate) Plan {
	inc := s.Increment(u)
	read := readEndpoints(inc.GetEndpoints())
	p := Plan{Update: inc, Leaving: s.leaving(inc, read), Node: s.nodeChanges(inc), Revoked: s.revokes(inc)}
	t := s.touched(inc, read)
	s.serve(&t, inc)
	before, engines := s.collect(t), s.Engines()
	s.merge(inc, read)
	s.serve(&t, inc) // adds no addresses, so before and after line up
	after := s.collect(t)
	p.compare(before, after, t)
	p.Engines = !slices.Equal(engines, s.Engines())
	for _, n := range inc.GetNetworks() {
		p.Networks = append(p.Networks, n.GetId())
	}
	p.Networks = append(p.Networks, inc.GetRemovedNetworks()...)
	p.Encrypted = s.encrypted(inc)
	return p
}

// leaving returns the part of an increment that removes or disables records.
func (s *State) leaving(inc *skepv1.NetworkUpdate, read []*endpoint) *skepv1.NetworkUpdate {
	out := &skepv1.NetworkUpdate{RemovedEndpoints: slices.Clone(inc.GetRemovedEndpoints()), RemovedServices: inc.GetRemovedServices()}
	for _, now := range read {
		had := s.endpoint(now.key)
		switch {
		case had == nil:
		case had.v4 != now.v4 || had.v6.IsValid() && had.v6 != now.v6:
			out.RemovedEndpoints = append(out.RemovedEndpoints, now.GetKey())
		case !now.GetRoutable():
			out.Endpoints = append(out.Endpoints, now.OverlayEndpoint)
		}
	}
	for _, v := range inc.GetServices() {
		if had := s.services[v.GetId()]; had != nil && !keepsAddresses(had, v) {
			out.RemovedServices = append(slices.Clone(out.GetRemovedServices()), v.GetId())
		}
	}
	return out
}

// keepsAddresses reports whether the DNS records of a service stay valid. It may gain addresses.
func keepsAddresses(had, now *skepv1.BalancedService) bool {
	lost := func(vip *skepv1.VirtualAddress) bool {
		return !slices.ContainsFunc(now.GetVips(), func(o *skepv1.VirtualAddress) bool { return proto.Equal(vip, o) })
	}
	return had.GetName() == now.GetName() && had.GetVirtual() == now.GetVirtual() && !slices.ContainsFunc(had.GetVips(), lost)
}

// addrKey identifies the address of an endpoint or a service.
type addrKey struct {
	network string
	addr    netip.Addr
}

func (k addrKey) compare(o addrKey) int {
	return cmp.Or(cmp.Compare(k.network, o.network), k.addr.Compare(o.addr))
}

// touched is what an increment may have changed.
type touched struct {
	addrs    []addrKey          // sorted and unique
	vips     map[addrKey]string // values are service IDs
	services set[string]
	kept     set[netip.Addr] // in the ingress network
}

// touched returns the addresses and services of s that an increment affects.
func (s *State) touched(inc *skepv1.NetworkUpdate, read []*endpoint) touched {
	t := touched{addrs: make([]addrKey, 0, len(read)), vips: map[addrKey]string{}, services: set[string]{}, kept: set[netip.Addr]{}}
	last := "" // the service most recently added to services
	note := func(e *endpoint) {
		for _, a := range [...]netip.Addr{e.v4, e.v6} {
			if a.IsValid() {
				t.addrs = append(t.addrs, addrKey{e.key.Network, a})
			}
		}
		if id := e.GetServiceId(); id != last {
			t.services[id] = struct{}{}
			last = id
		}
	}
	for _, k := range inc.GetRemovedEndpoints() {
		if e := s.endpoint(keyOf(k)); e != nil {
			note(e)
		}
	}
	for _, e := range read {
		if had := s.endpoint(e.key); had != nil && had != e {
			note(had)
		}
		note(e) // other endpoints may share its addresses
	}
	for _, id := range inc.GetRemovedServices() {
		t.services[id] = struct{}{}
	}
	for _, v := range inc.GetServices() {
		t.services[v.GetId()] = struct{}{}
	}
	for _, id := range changedNetworks(inc) {
		if m := s.members[id]; m != nil {
			for _, e := range m.byTask {
				note(e)
			}
		}
	}
	if s.nodeChanges(inc) {
		for _, m := range s.members {
			for _, e := range m.byTask {
				note(e)
			}
		}
	}
	slices.SortFunc(t.addrs, addrKey.compare)
	t.addrs = slices.Compact(t.addrs)
	return t
}

// nodeChanges reports whether an increment changes the local node's record, ignoring its
// gossip peers.
func (s *State) nodeChanges(inc *skepv1.NetworkUpdate) bool {
	if inc.GetNode() == nil {
		return false
	}
	was, is := proto.CloneOf(s.node), proto.CloneOf(inc.GetNode())
	was.GossipPeers, is.GossipPeers = nil, nil
	return !proto.Equal(was, is)
}

func changedNetworks(inc *skepv1.NetworkUpdate) []string {
	out := slices.Clone(inc.GetRemovedNetworks())
	for _, n := range inc.GetNetworks() {
		out = append(out, n.GetId())
	}
	return out
}

// serve adds the VIPs and ingress addresses of its services to t. A change to the ingress network adds or
// removes every published port, so it selects all services. The result differs before and after the merge.
func (s *State) serve(t *touched, inc *skepv1.NetworkUpdate) {
	for _, id := range changedNetworks(inc) {
		if s.networks[id].GetIngress() {
			for v := range s.services {
				t.services[v] = struct{}{}
			}
		}
	}
	ingress := s.Ingress().GetId()
	for _, a := range t.addrs {
		if a.network == ingress {
			t.kept[a.addr] = struct{}{}
		}
	}
	for id := range t.services {
		v := s.services[id]
		if ingress != "" {
			for e := range s.byService[id] {
				if e.key.Network == ingress {
					t.kept[e.v4] = struct{}{}
					t.kept[e.v6] = struct{}{}
				}
			}
		}
		for _, vip := range v.GetVips() {
			for _, a := range vips(v, vip.GetNetworkId()) {
				t.vips[addrKey{vip.GetNetworkId(), a}] = id
			}
		}
	}
}

// view is the desired state of everything in a touched.
type view struct {
	ends     []endView // parallel to touched.addrs
	balances map[addrKey]Balance
	ports    map[portKey]Published
	kept     set[netip.Addr]
}

// endView describes the endpoint that has one address.
type endView struct {
	to     *endpoint // nil unless it is on another node
	vni    uint32
	owner  *endpoint // on any node; nil if no endpoint has the address
	shared bool      // others have it too
}

// endsWith reports whether the connections of an address must end when its view becomes next. If the address passes
// directly to another task, they end only if none can be that task's yet: it is on another node, or it is the same task,
// which the leader has given up.
func (v endView) endsWith(next endView) bool {
	was, is := v.owner, next.owner
	if was == nil || is == nil {
		return was != nil
	}
	passed := was.key != is.key && was.GetServiceId() != "" && !v.shared && !next.shared
	return passed && (was.GetNodeId() != is.GetNodeId() || is.key.Task == was.key.Task+netspec.GivenUpSuffix)
}

func (s *State) collect(t touched) view {
	v := view{ends: make([]endView, len(t.addrs)), balances: map[addrKey]Balance{}, kept: set[netip.Addr]{}}
	for a := range t.kept {
		if s.keeper(a) {
			v.kept[a] = struct{}{}
		}
	}
	var w Routes
	var m *members
	for i, a := range t.addrs {
		if i == 0 || a.network != w.network {
			w, m = s.Routes(a.network), s.members[a.network]
		}
		if m == nil {
			continue
		}
		if e := &v.ends[i]; len(m.byAddr[a.addr]) > 0 {
			e.owner, e.shared = m.byAddr[a.addr][0], len(m.byAddr[a.addr]) > 1
			e.to, e.vni = w.to(a.addr)
		}
	}
	for k, id := range t.vips {
		if slices.Contains(vips(s.services[id], k.network), k.addr) {
			v.balances[k] = s.balance(k.network, k.addr, id)
		}
	}
	v.ports = s.portsOf(maps.Keys(t.services))
	return v
}

// compareEnds adds the differences between two views of addrs to the plan.
func (p *Plan) compareEnds(before, after []endView, addrs []addrKey) {
	for i, a := range addrs {
		was, is := before[i], after[i]
		forward := func(v endView) Forward { return Routes{network: a.network}.forward(v.to, v.vni, a.addr) }
		switch {
		case was.to == nil && is.to == nil:
		case was.to == nil:
			p.Route = append(p.Route, forward(is))
		case is.to == nil:
			p.Unroute = append(p.Unroute, forward(was))
		default:
			if old, now := forward(was), forward(is); old != now {
				p.Route = append(p.Route, now)
				if old.VNI != now.VNI || old.Addr6 != now.Addr6 && old.Addr6.IsValid() {
					p.Unroute = append(p.Unroute, old)
				}
			}
		}
		if was.endsWith(is) {
			p.End = append(p.End, End{a.network, a.addr, was.owner.GetName()})
		}
	}
}

// compare adds the differences between two views to the plan.
func (p *Plan) compare(before, after view, t touched) {
	p.compareEnds(before.ends, after.ends, t.addrs)
	for k := range t.vips {
		is, has := after.balances[k]
		if _, had := before.balances[k]; !has && had {
			p.Balance = append(p.Balance, Balance{Network: k.network, VIP: k.addr, Gone: true})
		} else if has && (!had || !slices.Equal(before.balances[k].Backends, is.Backends)) {
			p.Balance = append(p.Balance, is)
		}
	}
	for k := range before.ports {
		if _, has := after.ports[k]; !has {
			p.Publish = append(p.Publish, Published{Protocol: k.protocol, Published: k.published, Gone: true})
		}
	}
	for k, is := range after.ports {
		if was, had := before.ports[k]; !had || !was.equal(is) {
			p.Publish = append(p.Publish, is)
		}
	}
	for a := range t.kept {
		_, was := before.kept[a]
		if _, is := after.kept[a]; is != was {
			p.Keep = append(p.Keep, Keeper{Addr: a, Gone: was})
		}
	}
	slices.SortFunc(p.Keep, func(a, b Keeper) int { return a.Addr.Compare(b.Addr) })
	slices.SortFunc(p.Balance, func(a, b Balance) int {
		return cmp.Or(cmp.Compare(a.Network, b.Network), a.VIP.Compare(b.VIP))
	})
	slices.SortFunc(p.Publish, comparePublished)
}
