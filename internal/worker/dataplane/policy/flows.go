package policy

import (
	"errors"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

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

// refusedEgress matches a container's outbound connections to destinations that its policy denies.
type refusedEgress struct{ EgressLink }

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s refusedEgress) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	from, _ := netip.AddrFromSlice(f.Forward.SrcIP)
	to, _ := netip.AddrFromSlice(f.Forward.DstIP)
	return from.Unmap() == s.Addr && !s.Allows(to.Unmap(), uint32(f.Forward.Protocol), uint32(f.Forward.DstPort))
}

// EndRefused terminates connections that policies no longer allow. Their packets are dropped anyway, unless the
// opposite direction is allowed, but terminating them makes both ends fail at once instead of hanging.
func (e *Enforcer) EndRefused(plan Plan) error {
	var errs []error
	for f, g := range e.guarded {
		for _, p := range g.ports {
			for _, own := range []netip.Addr{p.Addr, p.Addr6} {
				ended, err := e.endFlows(p.Container, own, refusedFlows{own, plan.State.Guard(p.Network, p.Service)})
				if ended > 0 { // earlier packets must no longer count as requests that may be answered
					err = errors.Join(err, forgetRequests(f.NS, f.Routed, p))
				}
				errs = append(errs, err)
			}
		}
	}
	for _, l := range plan.Egress {
		if !l.Unrestricted() {
			_, err := e.endFlows(l.Container, l.Addr, refusedEgress{l})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// endFlows terminates a container's matching connections from or to its address own.
func (e *Enforcer) endFlows(container string, own netip.Addr, match netlink.CustomConntrackFilter) (ended int, err error) {
	if !own.IsValid() || !kernel.Pinned(e.cfg.NamespacePath(container)) {
		return 0, nil
	}
	err = kernel.WithinPath(e.cfg.NamespacePath(container), func(netns.NsHandle) (err error) {
		ended, err = kernel.EndConnections(own, match)
		return err
	})
	return ended, err
}
