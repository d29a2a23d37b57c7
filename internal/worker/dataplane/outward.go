package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/dataplane/dns"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// outwardRules are the tables that network policies need in the host's namespace.
type outwardRules struct {
	frames, packets nft.Watched
	// none is set when they are known not to be there.
	none bool
}

// serviceOf returns a container's service: the one that managers report for its addresses, else the one in its labels.
func (d *Dataplane) serviceOf(l lease) string {
	for _, o := range l.Overlays {
		if id, _ := d.want.Closed(o.NetworkID, o.Address.Addr()); id != "" {
			return id
		}
	}
	return l.Service
}

// legs returns the local network links of the containers that policies apply to. Callers hold mu.
func (d *Dataplane) legs() []policy.Leg {
	var out []policy.Leg
	for _, id := range sortedKeys(d.state.Leases) {
		l := d.state.Leases[id]
		if !l.Addr.IsValid() {
			continue
		}
		o, closed := d.want.Outward(d.serviceOf(l)), false
		for _, n := range l.Overlays {
			closed = closed || d.want.Network(n.NetworkID).GetClosed()
		}
		if o.Everywhere() && !closed {
			continue
		}
		servers := l.DNS
		if len(l.Overlays) == 0 { // without the embedded resolver, it queries the servers directly
			names, _, _ := dns.ContainerSettings()
			for _, text := range names {
				if a, err := netip.ParseAddr(text); err == nil {
					servers = append(slices.Clip(servers), a)
				}
			}
		}
		out = append(out, policy.Leg{
			Container: id, Link: d.local.PortTo(l.Addr), Hardware: [6]byte(l.localMAC()), Addr: l.Addr, Servers: servers, Outward: o,
		})
	}
	return out
}

// enforceOutward reconciles the local network's policy rules, or only compares them if x.Repair is not set. It must
// run before containers are linked to that network. Callers hold mu.
func (d *Dataplane) enforceOutward(x *kernel.Report) error {
	legs := d.legs()
	t, p := policy.OutwardTables(d.bridge)
	if len(legs) == 0 {
		if !x.Repair || d.outward.none {
			return nil
		}
		d.outward = outwardRules{none: true}
		return errors.Join((&nft.Ruleset{Table: t}).Remove(d.hostNS), (&nft.Ruleset{Table: p}).Remove(d.hostNS))
	}
	d.outward.none = false
	frames, packets := policy.OutwardRules(d.bridge, legs)
	var errs []error
	for _, one := range []struct {
		w    *nft.Watched
		want *nft.Ruleset
	}{{&d.outward.frames, frames}, {&d.outward.packets, packets}} {
		errs = append(errs, one.w.Follow(d.hostNS, one.want, x, "network policies"))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("enforce network policies outside of the swarm's networks: %w", err)
	}
	return nil
}

// awaitPolicy waits until the managers have sent the policy of a container's service, if it has one.
func (d *Dataplane) awaitPolicy(ctx context.Context, req *runtime.SandboxRequest) error {
	if !req.Limited {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	for {
		d.mu.Lock()
		known, changed := d.want.HasPolicy(req.Service), d.changed
		d.mu.Unlock()
		if known {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return model.Errorf(model.Unavailable, "no manager has told this node yet where the containers of service %s may go", req.Service)
		}
	}
}
