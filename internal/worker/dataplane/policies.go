package dataplane

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
)

// guarding is the network policy state of one switch namespace.
type guarding struct {
	rules nft.Watched
	// ports are the switch's ports in closed networks; guards are the policies of their services.
	ports  []policy.Port
	guards []*netplan.Guard
}

// guardedPorts returns the links of this node's containers to closed networks, by the switch that they
// are in. They need not be there yet. Callers hold mu.
func (d *Dataplane) guardedPorts() map[*kernel.Switch][]policy.Port {
	out := map[*kernel.Switch][]policy.Port{}
	for _, id := range sortedKeys(d.state.Leases) {
		for _, o := range d.state.Leases[id].Overlays {
			service, closed := d.want.Closed(o.NetworkID, o.Address.Addr())
			if !closed {
				continue
			}
			if f := d.switchOf(d.want.Network(o.NetworkID)); f != nil {
				out[f] = append(out[f], policy.Port{
					Container: id, Link: portName(id, o.NetworkID), Hardware: hardwareOf(o), Addr: o.Address.Addr(), Addr6: o.Address6.Addr(),
					Network: o.NetworkID, Service: service,
				})
			}
		}
	}
	return out
}

// guards returns the policies that protect ports.
func (d *Dataplane) guards(ports []policy.Port) []*netplan.Guard {
	type service struct{ network, id string }
	of := map[service]bool{}
	for _, p := range ports {
		of[service{p.Network, p.Service}] = true
	}
	out := make([]*netplan.Guard, 0, len(of))
	for _, s := range slices.SortedFunc(maps.Keys(of), func(a, b service) int { return cmp.Or(cmp.Compare(a.network, b.network), cmp.Compare(a.id, b.id)) }) {
		out = append(out, d.want.Guard(s.network, s.id))
	}
	return out
}

// enforce reconciles the network policy rules, or only compares them if x.Repair is not set. It must run before
// containers' links are created, so that no packet bypasses the rules. Callers hold mu.
func (d *Dataplane) enforce(x *kernel.Report) error {
	wanted := d.guardedPorts()
	errs := []error{d.unguard(wanted, x)}
	for f, ports := range wanted {
		g := d.guarded[f]
		if g == nil {
			g = &guarding{}
			d.guarded[f] = g
		}
		guards := d.guards(ports)
		if !x.Whole && slices.Equal(g.ports, ports) && slices.Equal(g.guards, guards) {
			continue
		}
		g.ports, g.guards = ports, guards
		err := g.rules.Follow(f.NS, policy.Rules(f.Routed, ports, guards), x, "network policies")
		if err != nil {
			g.ports = nil // tried again the next time
		}
		errs = append(errs, err)
	}
	errs = append(errs, d.enforceOutward(x))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("enforce network policies: %w", err)
	}
	return nil
}

// unguard removes the rules where no port needs any, also those that a previous process left.
func (d *Dataplane) unguard(wanted map[*kernel.Switch][]policy.Port, x *kernel.Report) error {
	if !x.Repair || !x.Whole && len(d.guarded) == 0 {
		return nil
	}
	open := map[*kernel.Switch]bool{} // the others are gone with their rules
	for _, n := range d.needed() {
		if f := d.switchOf(n); f != nil {
			open[f] = true
		}
	}
	maps.DeleteFunc(d.guarded, func(f *kernel.Switch, _ *guarding) bool { return !open[f] })
	var errs []error
	for f := range open {
		g := d.guarded[f]
		if wanted[f] != nil || g != nil && g.rules.Rules == nil || g == nil && !x.Whole {
			continue
		}
		errs = append(errs, (&nft.Ruleset{Table: policy.Table(f.Routed)}).Remove(f.NS))
		d.guarded[f] = &guarding{}
	}
	return errors.Join(errs...)
}

// refusedFlows matches connections of a container that its network's policies do not allow.
type refusedFlows struct {
	own   netip.Addr
	guard *netplan.Guard
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (r refusedFlows) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	from, _ := netip.AddrFromSlice(f.Forward.SrcIP)
	to, _ := netip.AddrFromSlice(f.Reverse.SrcIP) // the backend, if the destination was a VIP
	switch from, to = from.Unmap(), to.Unmap(); r.own {
	case from:
		return to != r.own && !r.guard.Allows(to, false, f.Forward.Protocol, f.Reverse.SrcPort)
	case to:
		return !r.guard.Allows(from, true, f.Forward.Protocol, f.Reverse.SrcPort)
	}
	return false
}

// strayFlows matches a container's outbound connections to destinations that its policy denies.
type strayFlows struct{ policy.Leg }

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s strayFlows) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	from, _ := netip.AddrFromSlice(f.Forward.SrcIP)
	to, _ := netip.AddrFromSlice(f.Forward.DstIP)
	return from.Unmap() == s.Addr && !s.Lets(to.Unmap(), uint32(f.Forward.Protocol), uint32(f.Forward.DstPort))
}

// endRefused terminates connections that policies no longer allow. Their packets are dropped anyway, unless the
// opposite direction is allowed, but terminating them makes both ends fail at once instead of hanging. Callers hold mu.
func (d *Dataplane) endRefused() error {
	var errs []error
	for f, g := range d.guarded {
		for _, p := range g.ports {
			for _, own := range []netip.Addr{p.Addr, p.Addr6} {
				ended, err := d.endFlows(p.Container, own, refusedFlows{own, d.want.Guard(p.Network, p.Service)})
				if ended > 0 { // earlier packets must no longer count as requests that may be answered
					err = errors.Join(err, policy.ForgetQuestions(f.NS, f.Routed, p))
				}
				errs = append(errs, err)
			}
		}
	}
	for _, l := range d.legs() {
		if !l.Everywhere() {
			_, err := d.endFlows(l.Container, l.Addr, strayFlows{l})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// endFlows terminates a container's matching connections from or to its address own.
func (d *Dataplane) endFlows(container string, own netip.Addr, match netlink.CustomConntrackFilter) (ended int, err error) {
	if !own.IsValid() || !kernel.Pinned(d.netns(container)) {
		return 0, nil
	}
	err = kernel.WithinPath(d.netns(container), func(netns.NsHandle) (err error) {
		ended, err = kernel.EndConnections(own, match)
		return err
	})
	return ended, err
}
