// Package alloc allocates network resources for networks, services, tasks and nodes: subnets, VXLAN network
// identifiers (VNIs), gateways, virtual IPs, task and node addresses, and published ports.
//
// A State tracks what is allocated. It is built from the stored records, kept up to date with their changes, and owned
// by its controller's goroutine. Its deciders return edited copies of stored records and reserve what they allocated.
// The controller proposes the copies and, if one is rejected, calls Set with the record that is stored instead. There
// is no other state, so a State built from the store holds the same allocations as the previous leader's.
//
// The cost of a decision does not grow with the number of records.
package alloc

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/reason"
)

// The values of BlockedError.On other than a network ID.
const (
	// AnyNetwork waits until any network is created, allocated or removed.
	AnyNetwork = ""
	// Ports, Subnets and VNIs wait until one of them is free again.
	Ports   = "published ports"
	Subnets = "subnets"
	VNIs    = "VXLAN network identifiers"
)

// BlockedError says why something cannot be allocated now.
type BlockedError struct {
	// On is a network ID or one of the constants above. A retry may succeed once Released includes it.
	On string
	// Text explains to the user what is missing and what to do. It is empty for transient conditions.
	Text string
	// Reason accompanies Text in the status of a task.
	Reason reason.Reason
}

// Error returns the text.
func (e *BlockedError) Error() string {
	if e.Text == "" {
		return "waiting for network " + e.On
	}
	return e.Text
}

func blocked(on, format string, args ...any) *BlockedError {
	return &BlockedError{On: on, Text: fmt.Sprintf(format, args...)}
}

const (
	firstVNI, lastVNI         = 4096, 1<<24 - 1
	firstDynamic, lastDynamic = 30000, 32767
	// vniOption is the driver option that lists a network's identifiers, by IPv4 subnet.
	vniOption = netspec.VNIOption
)

// owner identifies the stored record that holds a claim.
type owner struct {
	table model.Table
	id    string
}

// claim is a number that an owner holds in a pool.
type claim struct {
	pool  *pool
	value uint64
}

// State tracks all allocated network resources.
type State struct {
	// Reserved returns the swarm's own ports, which are never assigned automatically. It may be nil.
	Reserved func() ports.Set
	// Shares must be of the same snapshot as the records to allocate. It may be nil.
	Shares Shares

	cluster *api.Cluster
	// choosesWireGuard follows the swarm's labels, which can change while the pools stay.
	choosesWireGuard bool
	// auto are the default subnet pools, in order of use. ula is the pool for IPv6.
	auto []*subnetPool
	ula  *subnetPool
	// subnets are all networks' subnets.
	subnets  *prefixes
	vnis     *pool
	ports    map[api.PortConfig_Protocol]*pool
	networks map[string]*network
	byName   map[string]string
	// ingress is the id of the ingress network, "" without one.
	ingress  string
	claims   map[owner][]claim
	released map[string]bool
	// refused has the IDs of the networks in which Shares has refused an address.
	refused map[string]bool
	// present are the nodes that are not lost.
	present map[string]*api.Node
}

// subnetPool is a prefix that is split into subnets.
type subnetPool struct {
	prefix netip.Prefix
	size   int
	*pool
}

// New builds a State from stored records.
func New(
	cluster *api.Cluster, networks iter.Seq[*api.Network], services iter.Seq[*api.Service], nodes iter.Seq[*api.Node],
	tasks iter.Seq[*api.Task],
) *State {
	s := &State{
		subnets: newPrefixes(), vnis: newPool(VNIs, firstVNI, lastVNI),
		ports:    make(map[api.PortConfig_Protocol]*pool),
		networks: make(map[string]*network), byName: make(map[string]string),
		claims: make(map[owner][]claim), released: make(map[string]bool),
		present: make(map[string]*api.Node), refused: make(map[string]bool),
	}
	for protocol := range api.PortConfig_Protocol_name {
		s.ports[api.PortConfig_Protocol(protocol)] = newPool(Ports, firstDynamic, lastDynamic)
	}
	s.setCluster(cluster)
	for n := range networks {
		s.setNetwork(n.GetId(), n)
	}
	for v := range services {
		s.setService(v.GetId(), v)
	}
	for n := range nodes {
		s.setNode(n.GetId(), n)
	}
	greatest := make(map[*pool]uint64)
	for t := range tasks {
		s.setTask(t.GetId(), t)
		s.recall(t, greatest)
	}
	s.resume(greatest)
	clear(s.released)
	return s
}

// recall queues the addresses of a terminated task for late reuse. For removed networks that the task still refers to,
// it records the greatest number allocated from each pool.
func (s *State) recall(t *api.Task, greatest map[*pool]uint64) {
	for _, a := range t.GetNetworks() {
		if n := s.networks[a.GetNetwork().GetId()]; n != nil {
			for _, c := range n.claims(a) {
				c.pool.rest(c.value)
			}
			continue
		}
		for _, v := range vnisOf(a.GetNetwork()) {
			greatest[s.vnis] = max(greatest[s.vnis], v)
		}
		for _, sub := range subnetsOf(a.GetNetwork()) {
			for _, from := range s.auto {
				if v, ok := from.index(sub.prefix); ok {
					greatest[from.pool] = max(greatest[from.pool], v)
				}
			}
		}
	}
}

// resume makes each pool continue after the greatest number that it is known to have allocated, so that recently
// released numbers are not reused first.
func (s *State) resume(greatest map[*pool]uint64) {
	pools := []*pool{s.vnis, s.ula.pool}
	for _, a := range s.auto {
		pools = append(pools, a.pool)
	}
	for _, p := range s.ports {
		pools = append(pools, p)
	}
	for _, n := range s.networks {
		for _, sub := range n.subnets {
			pools = append(pools, sub.pool)
		}
	}
	for _, p := range pools {
		most, known := greatest[p]
		for v := range p.held {
			if v >= p.lo && v <= p.hi {
				most, known = max(most, v), true
			}
		}
		for v := range p.resting {
			most, known = max(most, v), true
		}
		if known {
			p.begin(most)
		}
	}
}

// Set updates the State with the record stored under an ID. Pass nil if there is none.
func (s *State) Set(table model.Table, id string, stored model.Object) {
	switch table { //nolint:exhaustive // the others hold nothing
	case model.Clusters:
		c, _ := stored.(*api.Cluster)
		s.setCluster(c)
	case model.Networks:
		n, _ := stored.(*api.Network)
		s.setNetwork(id, n)
		s.released[AnyNetwork], s.released[id] = true, true
	case model.Services:
		v, _ := stored.(*api.Service)
		s.setService(id, v)
	case model.Nodes:
		n, _ := stored.(*api.Node)
		s.setNode(id, n)
	case model.Tasks:
		t, _ := stored.(*api.Task)
		s.setTask(id, t)
	}
}

// Released returns the set of resources freed since the last call, keyed like BlockedError.On. The caller must not
// retain the map.
func (s *State) Released() map[string]bool {
	if len(s.released) == 0 {
		return nil
	}
	r := s.released
	s.released = make(map[string]bool)
	return r
}

// setClaims replaces what an owner holds.
func (s *State) setClaims(o owner, now []claim) {
	before := s.claims[o]
	for _, c := range now {
		c.pool.hold(c.value)
	}
	for _, c := range before {
		if c.pool.drop(c.value) {
			s.released[c.pool.key] = true
		}
	}
	if len(now) == 0 {
		delete(s.claims, o)
	} else {
		s.claims[o] = now
	}
}

// grant accumulates the allocations for one record until they are kept or undone.
type grant struct {
	*State
	owner owner
	added []claim
	// taken records which entries of added were assigned automatically rather than requested.
	taken []bool
	// service is the name of the owner's service, if it has one, and joined are the networks in which it got an IPv4 address.
	service string
	joined  []*network
}

// has returns how many claims the owner already has on a number.
func (g *grant) has(p *pool, v uint64) (n uint32) {
	for _, list := range [][]claim{g.claims[g.owner], g.added} {
		for _, c := range list {
			if c.pool == p && c.value == v {
				n++
			}
		}
	}
	return n
}

// hold claims a number for the owner, unless the owner already holds it.
func (g *grant) hold(p *pool, v uint64) {
	if g.has(p, v) == 0 {
		p.hold(v)
		g.added, g.taken = append(g.added, claim{p, v}), append(g.taken, false)
	}
}

// want claims a number for the owner, unless another owner holds it.
func (g *grant) want(p *pool, v uint64) bool {
	if p.held[v] > g.has(p, v) {
		return false
	}
	g.hold(p, v)
	return true
}

// take claims any free number for the owner.
func (g *grant) take(p *pool) (uint64, bool) { return g.takeIf(p, nil) }

// takeIf is take for numbers that accept allows; nil allows all.
func (g *grant) takeIf(p *pool, accept func(uint64) bool) (uint64, bool) {
	v, ok := p.take(accept)
	if ok {
		g.added, g.taken = append(g.added, claim{p, v}), append(g.taken, true)
	}
	return v, ok
}

// keep commits a grant: the owner holds both its previous and its new claims until Set reports the stored record.
func (g *grant) keep() {
	g.countShares()
	if len(g.added) > 0 {
		g.claims[g.owner] = append(slices.Clip(g.claims[g.owner]), g.added...)
	}
}

// undo releases all added claims except the first n.
func (g *grant) undo(n int) {
	for i := len(g.added) - 1; i >= n; i-- {
		c := g.added[i]
		if g.taken[i] {
			c.pool.back(c.value)
		} else {
			c.pool.drop(c.value)
		}
	}
	g.added, g.taken = g.added[:n], g.taken[:n]
}

// setCluster loads the default address pools. They change only when a swarm is initialized.
func (s *State) setCluster(c *api.Cluster) {
	s.choosesWireGuard = netspec.ChoosesWireGuard(c.GetSpec())
	hasSamePool := strings.Join(c.GetDefaultAddressPool(), ",") == strings.Join(s.cluster.GetDefaultAddressPool(), ",")
	if s.ula != nil && c.GetId() == s.cluster.GetId() && c.GetSubnetSize() == s.cluster.GetSubnetSize() && hasSamePool {
		return
	}
	s.cluster, s.auto = c, nil
	size := int(c.GetSubnetSize())
	if size == 0 {
		size = model.DefaultSubnetSize
	}
	pools := c.GetDefaultAddressPool()
	if len(pools) == 0 {
		pools = []string{model.DefaultAddressPool}
	}
	for _, text := range pools {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() && size >= p.Bits() && size <= 32 {
			s.auto = append(s.auto, newSubnetPool(p, size))
		}
	}
	// A swarm's own prefix of unique local addresses (RFC 4193).
	h := sha256.Sum256([]byte("skep ula " + c.GetId()))
	var a [16]byte
	a[0] = 0xfd
	copy(a[1:6], h[:])
	s.ula = newSubnetPool(netip.PrefixFrom(netip.AddrFrom16(a), 48), 64)
	for _, n := range s.networks {
		for _, sub := range n.subnets {
			s.holdSubnet(sub.prefix)
		}
	}
}

func newSubnetPool(p netip.Prefix, size int) *subnetPool {
	return &subnetPool{prefix: p.Masked(), size: size, pool: newPool(Subnets, 0, 1<<(size-p.Bits())-1)}
}

// index returns the number of a subnet in the pool.
func (p *subnetPool) index(sub netip.Prefix) (uint64, bool) {
	if sub.Bits() != p.size {
		return 0, false
	}
	return index(p.prefix, sub)
}

// holdSubnet takes a subnet out of the default pools.
func (s *State) holdSubnet(p netip.Prefix) {
	for _, a := range append(slices.Clip(s.auto), s.ula) {
		if v, ok := a.index(p); ok {
			a.hold(v)
		}
	}
}

// dropSubnet returns a subnet to the default pools.
func (s *State) dropSubnet(p netip.Prefix) {
	for _, a := range append(slices.Clip(s.auto), s.ula) {
		if v, ok := a.index(p); ok {
			a.drop(v)
		}
	}
	s.released[Subnets] = true
}

// vnisOf returns the identifiers of a network.
func vnisOf(n *api.Network) []uint64 {
	return parseVNIs(n.GetDriverState().GetOptions()[vniOption])
}

func parseVNIs(list string) []uint64 {
	var out []uint64
	for text := range strings.SplitSeq(list, ",") {
		if v, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32); err == nil {
			out = append(out, v)
		}
	}
	return out
}
