package netplan

import (
	"iter"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// Forward is the forwarding information for one endpoint on another node.
type Forward struct {
	// Network is the network's id.
	Network string
	// VNI selects the segment, from the subnet that holds Addr.
	VNI uint32
	// Addr is the endpoint's IPv4 address, from which its MAC address is derived.
	Addr netip.Addr
	// Addr6 is its IPv6 address, zero without one.
	Addr6 netip.Addr
	// Node is the destination of encapsulated packets.
	Node netip.Addr
	// NodeID is the node's id.
	NodeID string
}

// MAC returns the hardware address of the endpoint with an IPv4 address: 02:42 and the
// four bytes of the address.
func MAC(a netip.Addr) [6]byte {
	b := a.As4()
	return [6]byte{0x02, 0x42, b[0], b[1], b[2], b[3]}
}

// Segment is one IPv4 subnet of a network, which is one VXLAN.
type Segment struct {
	VNI    uint32
	Subnet netip.Prefix
}

// Segments returns the segments of a network in the order of its subnets.
func Segments(n *skepv1.OverlayNetwork) []Segment {
	var out []Segment
	for _, sub := range n.GetSubnets() {
		p, err := netip.ParsePrefix(sub.GetSubnet())
		if err == nil && p.Addr().Is4() && sub.GetVni() != 0 {
			out = append(out, Segment{VNI: sub.GetVni(), Subnet: p.Masked()})
		}
	}
	return out
}

// VNI returns the segment of an IPv4 address of a network; zero without one.
func VNI(n *skepv1.OverlayNetwork, a netip.Addr) uint32 {
	for _, g := range Segments(n) {
		if g.Subnet.Contains(a) {
			return g.VNI
		}
	}
	return 0
}

// Routes is a view of the routes to one network's remote endpoints. It is valid until the State changes.
type Routes struct {
	network  string
	m        *members
	segments []Segment
	node     string     // ID of the local node
	own      netip.Addr // this node's address in the ingress network
	tunnel   bool       // nodes are addressed by TunnelAddr
}

// InTunnel returns a copy of w that addresses nodes by TunnelAddr.
func (w Routes) InTunnel() Routes {
	w.tunnel = true
	return w
}

// nodeOf returns the node address to which packets for an endpoint are sent.
func (w Routes) nodeOf(e *endpoint) netip.Addr {
	if w.tunnel {
		return TunnelAddr(e.GetNodeId())
	}
	return e.at
}

// Routes returns the routes of a network. They are empty if the network is unknown.
func (s *State) Routes(network string) Routes {
	w := Routes{network: network, segments: s.segments[network], node: s.node.GetId()}
	n := s.networks[network]
	if n != nil {
		w.m = s.members[network]
	}
	if n.GetIngress() {
		w.own = prefixAddr(s.node.GetIngressAddr())
	}
	return w
}

// Network returns the network's id.
func (w Routes) Network() string { return w.network }

// to returns the endpoint that has an IPv4 address, and its segment, or nil if it is not on
// another node. If several endpoints briefly share the address, the routable one wins. A local
// address is never forwarded.
func (w Routes) to(a netip.Addr) (e *endpoint, vni uint32) {
	if w.m == nil || !a.Is4() {
		return nil, 0
	}
	at := w.m.byAddr[a]
	if len(at) == 0 {
		return nil, 0
	}
	return w.among(a, at)
}

func (w Routes) among(a netip.Addr, at few) (best *endpoint, vni uint32) {
	if len(w.m.locals) > 0 {
		if _, here := w.m.locals[a]; here {
			return nil, 0
		}
	}
	if w.own == a {
		return nil, 0
	}
	for _, e := range at.inOrder() {
		if best == nil || e.GetRoutable() || !best.GetRoutable() {
			best = e
		}
	}
	if best.GetNodeId() == w.node || !best.at.IsValid() {
		return nil, 0
	}
	for _, g := range w.segments {
		if g.Subnet.Contains(a) {
			return best, g.VNI
		}
	}
	return nil, 0
}

func (w Routes) forward(e *endpoint, vni uint32, a netip.Addr) Forward {
	return Forward{Network: w.network, VNI: vni, Addr: a, Addr6: e.v6, Node: w.nodeOf(e), NodeID: e.GetNodeId()}
}

// all yields a Forward for every remote address, in unspecified order.
func (w Routes) all() iter.Seq[Forward] {
	return func(yield func(Forward) bool) {
		if w.m == nil {
			return
		}
		for a, at := range w.m.byAddr {
			if !a.Is4() {
				continue
			}
			if e, vni := w.among(a, at); e != nil && !yield(w.forward(e, vni, a)) {
				return
			}
		}
	}
}

// Entries yields the desired kernel entries, in unspecified order.
func (w Routes) Entries() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for f := range w.all() {
			for e := range f.Entries() {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// Count returns the number of desired kernel entries in one segment.
func (w Routes) Count(vni uint32) int {
	n := 0
	if w.m == nil {
		return n
	}
	for a, at := range w.m.byAddr {
		if !a.Is4() {
			continue
		}
		e, in := w.among(a, at)
		if e == nil || in != vni {
			continue
		}
		n += 2
		if e.v6.IsValid() {
			n++
		}
	}
	return n
}

// Wants reports whether e exactly matches a desired kernel entry.
func (w Routes) Wants(e Entry) bool {
	a := e.Addr
	if !a.Is4() { // recover the IPv4 address from the MAC address
		a = netip.AddrFrom4([4]byte(e.MAC[2:]))
	}
	to, vni := w.to(a)
	if to == nil || vni != e.VNI || MAC(a) != e.MAC {
		return false
	}
	return e.Node.IsValid() && e.Node == w.nodeOf(to) && !e.Addr.IsValid() ||
		e.Addr.IsValid() && !e.Node.IsValid() && (e.Addr == a || e.Addr == to.v6)
}

// Forwards returns the forwarding information for a network's remote endpoints, sorted
// by address.
func (s *State) Forwards(network string) []Forward {
	return slices.SortedFunc(s.Routes(network).all(), func(a, b Forward) int { return a.Addr.Compare(b.Addr) })
}

// forward returns the Forward for an IPv4 address, if there is one.
func (s *State) forward(network string, a netip.Addr) (Forward, bool) {
	w := s.Routes(network)
	e, vni := w.to(a)
	if e == nil {
		return Forward{}, false
	}
	return w.forward(e, vni, a), true
}

// SetLocal records the address of a local sandbox in a network and returns the Forwards that
// must be removed as a result.
func (s *State) SetLocal(network string, a netip.Addr) []Forward {
	f, away := s.forward(network, a)
	s.network(network).locals[a] = struct{}{}
	if !away {
		return nil
	}
	return []Forward{f}
}

// UnsetLocal reverses SetLocal and returns the Forwards that may have to be added.
func (s *State) UnsetLocal(network string, a netip.Addr) []Forward {
	m := s.members[network]
	if m == nil {
		return nil
	}
	delete(m.locals, a)
	if len(m.byTask)+len(m.locals) == 0 {
		delete(s.members, network)
	}
	if f, away := s.forward(network, a); away {
		return []Forward{f}
	}
	return nil
}

// Entry is a kernel forwarding entry: either an FDB entry, which maps a MAC address to a node,
// or a neighbour entry, which maps an IP address to a MAC address.
type Entry struct {
	VNI uint32
	// Addr is the neighbour's address. It is zero for an FDB entry.
	Addr netip.Addr
	MAC  [6]byte
	// Node is zero for a neighbour.
	Node netip.Addr
}

// Entries yields the kernel entries that implement f.
func (f Forward) Entries() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		mac := MAC(f.Addr)
		if yield(Entry{VNI: f.VNI, MAC: mac, Node: f.Node}) && yield(Entry{VNI: f.VNI, Addr: f.Addr, MAC: mac}) && f.Addr6.IsValid() {
			yield(Entry{VNI: f.VNI, Addr: f.Addr6, MAC: mac})
		}
	}
}

// place is the unique key of an Entry.
type place struct {
	vni  uint32
	addr netip.Addr
	mac  [6]byte
}

func (e Entry) place() place {
	if e.Addr.IsValid() {
		return place{vni: e.VNI, addr: e.Addr}
	}
	return place{vni: e.VNI, mac: e.MAC}
}

// Diff returns the entries to put and to remove so that have becomes want.
// Putting an entry replaces any entry with the same key.
func Diff(want, have []Entry) (put, remove []Entry) {
	had := make(map[place]Entry, len(have))
	for _, e := range have {
		had[e.place()] = e
	}
	for _, e := range want {
		at := e.place()
		if h, ok := had[at]; !ok || h != e {
			put = append(put, e)
		}
		delete(had, at)
	}
	for _, e := range have {
		if _, ok := had[e.place()]; ok {
			remove = append(remove, e)
			delete(had, e.place())
		}
	}
	return put, remove
}

// Stale returns the entries of a former Forward that no desired entry replaces.
func (s *State) Stale(f Forward) []Entry {
	var out []Entry
	w := s.Routes(f.Network)
	now, vni := w.to(f.Addr)
	still := now != nil && vni == f.VNI
	for e := range f.Entries() {
		switch {
		case still && !e.Addr.Is6():
		case still && e.Addr == now.v6, e.Addr.Is6() && w.leadTo(e.Addr):
		default:
			out = append(out, e)
		}
	}
	return out
}

// leadTo reports whether an IPv6 address belongs to an endpoint that is forwarded.
func (w Routes) leadTo(a netip.Addr) bool {
	if w.m == nil {
		return false
	}
	for _, e := range w.m.byAddr[a] {
		if to, _ := w.to(e.v4); to != nil && to.v6 == a {
			return true
		}
	}
	return false
}
