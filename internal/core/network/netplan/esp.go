package netplan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// ESPKey is an ESP key. It is redacted when printed.
type ESPKey [netspec.ESPKeySize]byte

// String keeps the key out of logs.
func (ESPKey) String() string { return "[redacted]" }

// GoString keeps the key out of %#v output.
func (ESPKey) GoString() string { return "[redacted]" }

// SAID identifies a security association to its receiver.
type SAID struct {
	Dst netip.Addr
	SPI uint32
}

func (a SAID) compare(b SAID) int { return cmp.Or(a.Dst.Compare(b.Dst), cmp.Compare(a.SPI, b.SPI)) }

// SA is a security association: traffic from Src to Dst is encrypted with Key.
type SA struct {
	SAID

	Src netip.Addr
	// Key is zero if the kernel does not reveal it.
	Key ESPKey
	// Generation increases with each key rotation. It is zero in an SA read from the kernel.
	Generation uint64
	// Node is the peer's ID. It is empty in an SA read from the kernel.
	Node string
}

// ESPPolicy is an outbound policy: it selects the association that encrypts traffic to a peer.
type ESPPolicy struct {
	Src netip.Addr
	SAID
}

// ESP is the actual or desired kernel state of the networks that are encrypted with ESP.
type ESP struct {
	SAs      map[SAID]SA
	Policies map[netip.Addr]ESPPolicy // by peer address
	// Untold holds the peers whose keys have not been received from a manager yet. Their
	// kernel state is left unchanged.
	Untold map[netip.Addr]bool
	// Clashes describes the associations omitted because their SPI collides with that of another peer.
	Clashes []string
}

// NewESP returns an empty ESP.
func NewESP() ESP {
	return ESP{SAs: map[SAID]SA{}, Policies: map[netip.Addr]ESPPolicy{}, Untold: map[netip.Addr]bool{}}
}

// Do applies an operation to e.
func (e ESP) Do(op ESPOp) {
	switch {
	case op.Way != nil && op.Put:
		e.Policies[op.Way.Dst] = *op.Way
	case op.Way != nil:
		delete(e.Policies, op.Way.Dst)
	case op.Put:
		e.SAs[op.SA.SAID] = op.SA
	default:
		delete(e.SAs, op.SA.SAID)
	}
}

// ByESP reports whether a network is encrypted by ESP.
func ByESP(n *skepv1.OverlayNetwork) bool {
	return n.GetEncrypted() && n.GetEncryption() == netspec.ESP
}

// ESP returns the desired kernel state for the given networks. Two nodes use the same
// associations regardless of how many networks they share.
func (s *State) ESP(networks []string) ESP {
	ids := set[string]{}
	for _, network := range networks {
		for id := range s.peers[network] {
			ids[id] = struct{}{}
		}
	}
	return s.ESPOf(networks, slices.Sorted(maps.Keys(ids)))
}

// ESPOf is like ESP but covers only the given peers. If two of them collide, the earlier one in nodes wins.
func (s *State) ESPOf(networks, nodes []string) ESP {
	out := NewESP()
	local, err := netip.ParseAddr(s.node.GetDataAddr())
	if err != nil {
		return out
	}
	for _, id := range nodes {
		p := s.espPeer(networks, id)
		at, err := netip.ParseAddr(p.GetAddr())
		if err != nil {
			continue
		}
		if len(p.GetEspKeys()) == 0 {
			out.Untold[at] = true
			continue
		}
		delete(out.Untold, at)
		for _, k := range p.GetEspKeys() {
			out.receive(id, at, local, k)
			if k.GetSending() {
				out.send(id, local, at, k)
			}
		}
	}
	return out
}

// espPeer returns the record of a peer from the first of the networks in which it has
// keys.
func (s *State) espPeer(networks []string, id string) (found *skepv1.NetworkPeer) {
	for _, network := range networks {
		if p := s.peers[network][id]; found == nil || len(found.GetEspKeys()) == 0 {
			found = p
		}
	}
	return found
}

// receive adds the inbound association for a peer.
func (e *ESP) receive(id string, from, local netip.Addr, k *skepv1.EspKey) {
	if len(k.GetInKey()) != netspec.ESPKeySize {
		return
	}
	sa := SA{SAID: SAID{local, k.GetInSpi()}, Src: from, Key: ESPKey(k.GetInKey()), Generation: k.GetGeneration(), Node: id}
	if other, taken := e.SAs[sa.SAID]; taken {
		e.Clashes = append(e.Clashes,
			fmt.Sprintf("traffic from node %s is indistinguishable from traffic from node %s: both have index %#08x", id, other.Node, sa.SPI))
		return
	}
	e.SAs[sa.SAID] = sa
}

// send adds the outbound association and policy for a peer.
func (e *ESP) send(id string, local, to netip.Addr, k *skepv1.EspKey) {
	if len(k.GetOutKey()) != netspec.ESPKeySize {
		return
	}
	sa := SA{SAID: SAID{to, k.GetOutSpi()}, Src: local, Key: ESPKey(k.GetOutKey()), Generation: k.GetGeneration(), Node: id}
	if other, taken := e.SAs[sa.SAID]; taken {
		e.Clashes = append(e.Clashes,
			fmt.Sprintf("traffic to node %s at %s is indistinguishable from traffic to node %s: both have index %#08x", id, to, other.Node, sa.SPI))
		return
	}
	e.SAs[sa.SAID], e.Policies[to] = sa, ESPPolicy{Src: local, SAID: sa.SAID}
}

// ESPOp is one kernel change: it adds (Put) or removes an association or an outbound policy.
type ESPOp struct {
	Put bool
	// SA is the operand unless Way is set.
	SA  SA
	Way *ESPPolicy
}

// Diff returns the operations that make have match e. They are ordered so that no traffic uses a
// missing association: inbound associations, outbound associations, outbound policies, then
// removals. An entry that conflicts with a new one is removed immediately before that is added.
func (e ESP) Diff(have ESP) []ESPOp {
	var receive, send, ways, gone []ESPOp
	for _, id := range slices.SortedFunc(maps.Keys(e.SAs), SAID.compare) {
		want := e.SAs[id]
		is, there := have.SAs[id]
		if there && is.Src == want.Src && (is.Key == want.Key || is.Key == ESPKey{}) {
			continue
		}
		list := &receive
		if way, ok := e.Policies[id.Dst]; ok && way.SAID == id {
			list = &send
		}
		if there {
			*list = append(*list, ESPOp{SA: is})
		}
		*list = append(*list, ESPOp{Put: true, SA: want})
	}
	for _, at := range slices.SortedFunc(maps.Keys(e.Policies), netip.Addr.Compare) {
		way, is := e.Policies[at], have.Policies[at]
		if is == way {
			continue
		}
		if is.Src.IsValid() && is.Src != way.Src { // the kernel treats it as a separate policy and would keep it
			ways = append(ways, ESPOp{Way: &is})
		}
		ways = append(ways, ESPOp{Put: true, Way: &way})
	}
	for _, at := range slices.SortedFunc(maps.Keys(have.Policies), netip.Addr.Compare) {
		if _, stays := e.Policies[at]; !stays && !e.Untold[at] {
			way := have.Policies[at]
			gone = append(gone, ESPOp{Way: &way})
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(have.SAs), SAID.compare) {
		is := have.SAs[id]
		if _, stays := e.SAs[id]; !stays && !e.Untold[is.Dst] && !e.Untold[is.Src] {
			gone = append(gone, ESPOp{SA: is})
		}
	}
	return slices.Concat(receive, send, ways, gone)
}

// Additions returns ops without the trailing removals.
func Additions(ops []ESPOp) []ESPOp {
	last := len(ops)
	for last > 0 && !ops[last-1].Put {
		last--
	}
	return ops[:last]
}
