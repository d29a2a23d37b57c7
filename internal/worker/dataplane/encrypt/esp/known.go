package esp

import (
	"errors"
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// known caches the kernel's ESP state: the result of the last full comparison plus the operations since. It makes the
// cost of changing one node independent of the number of nodes. The next comparison detects external changes.
type known struct {
	local netip.Addr
	nodes map[string]netplan.ESP // by the other node
	// sas and ways map each association and outbound policy to its peer node.
	sas  map[netplan.SAID]string
	ways map[netip.Addr]string
}

// know builds the cache. It returns nil unless all kernel state is wanted and each item belongs to exactly one node.
func know(local netip.Addr, have, want netplan.ESP) *known {
	if len(want.Clashes) > 0 {
		return nil
	}
	k := &known{local: local, nodes: map[string]netplan.ESP{}, sas: map[netplan.SAID]string{}, ways: map[netip.Addr]string{}}
	for id := range have.SAs {
		sa, wanted := want.SAs[id]
		if !wanted || sa.Src == local && want.Policies[id.Dst].SAID != id {
			return nil // or another node has the same address
		}
		k.recordOperation(sa.Node, netplan.ESPOp{Put: true, SA: sa})
	}
	for at, way := range have.Policies {
		if want.Policies[at] != way {
			return nil
		}
		k.recordOperation(want.SAs[way.SAID].Node, netplan.ESPOp{Put: true, Way: &way})
	}
	return k
}

// recordOperation records an operation for a peer node.
func (k *known) recordOperation(node string, op netplan.ESPOp) {
	e, known := k.nodes[node]
	if !known {
		e = netplan.NewESP()
		k.nodes[node] = e
	}
	e.Do(op)
	switch {
	case op.Way != nil && op.Put:
		k.ways[op.Way.Dst] = node
	case op.Way != nil:
		delete(k.ways, op.Way.Dst)
	case op.Put:
		k.sas[op.SA.SAID] = node
	default:
		delete(k.sas, op.SA.SAID)
	}
	if len(e.SAs)+len(e.Policies) == 0 {
		delete(k.nodes, node)
	}
}

// plan returns the desired kernel state for each of the given peers. It returns nil if that needs a full comparison:
// the cache is unusable, or one of the peers collides with another node.
func (k *known) plan(s *netplan.State, local netip.Addr, networks, nodes []string) map[string]netplan.ESP {
	if k == nil || k.local != local {
		return nil
	}
	out, sas, ways := map[string]netplan.ESP{}, 0, 0
	for _, node := range nodes {
		want := s.ESPOf(networks, []string{node})
		out[node] = want
		sas, ways = sas+len(want.SAs), ways+len(want.Policies)
		for id := range want.SAs {
			if has, taken := k.sas[id]; taken && has != node {
				return nil
			}
		}
		for at := range want.Policies {
			if has, taken := k.ways[at]; taken && has != node {
				return nil
			}
		}
		if len(want.Clashes) > 0 {
			return nil
		}
	}
	if all := s.ESPOf(networks, nodes); len(all.SAs) != sas || len(all.Policies) != ways {
		return nil
	}
	return out
}

// Update implements encrypt.Method.
func (m *Method) Update(p encrypt.Plan, u netplan.Plan, all bool) (held bool, err error) {
	networks := own(p)
	nodes := peersOf(u.Update, networks)
	if len(nodes) == 0 {
		return false, nil
	}
	err = m.within(p, func(x *xfrm.Handle, local netip.Addr) error {
		if wants := m.known.plan(p.State, local, networks, nodes); wants != nil {
			held, err = m.syncNodes(x, nodes, wants, all)
			return err
		}
		have, err := x.Observe(m.mine(local))
		if err != nil {
			return err
		}
		held, err = m.sync(x, have, local, p.ESP(networks), all, &kernel.Report{Repair: true})
		return err
	})
	return held || err != nil && !all, err
}

// peersOf returns the peers that an update mentions in the given networks, sorted.
func peersOf(u *skepv1.NetworkUpdate, networks []string) []string {
	var out []string
	for _, p := range u.GetPeers() {
		if slices.Contains(networks, p.GetKey().GetNetworkId()) {
			out = append(out, p.GetKey().GetNodeId())
		}
	}
	for _, k := range u.GetRemovedPeers() {
		if slices.Contains(networks, k.GetNetworkId()) {
			out = append(out, k.GetNodeId())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// syncNodes is like sync, but covers only the given peers and uses the cache.
func (m *Method) syncNodes(x *xfrm.Handle, nodes []string, wants map[string]netplan.ESP, all bool) (held bool, err error) {
	r := &kernel.Report{Repair: true}
	var errs []error
	for _, id := range nodes {
		ops := wants[id].Diff(m.known.nodes[id])
		if !all {
			additions := netplan.Additions(ops)
			held, ops = held || len(additions) < len(ops), additions
		}
		for _, op := range ops {
			done, err := m.do(x, op, r)
			errs = append(errs, err)
			if done {
				m.known.recordOperation(id, op)
			}
		}
	}
	errs = append(errs, m.save())
	err = errors.Join(errs...)
	if err != nil {
		m.known = nil // the cache no longer matches the kernel
	}
	return held, err
}
