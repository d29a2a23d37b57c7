package dataplane

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Apply applies an update from the managers and returns when the kernel matches it. An error reports what could not
// be programmed; the update is still recorded, and the next update or periodic check retries. Updates must be applied
// sequentially, in order.
func (d *Dataplane) Apply(ctx context.Context, u *skepv1.NetworkUpdate) error {
	start := time.Now()
	d.mu.Lock()
	ends, err := d.apply(u)
	sweeps, planErr := d.planSweeps(slices.Concat(ends, d.takeUnended()))
	err = errors.Join(err, planErr)
	d.broken, d.probed = err != nil, nil
	close(d.changed)
	d.changed = make(chan struct{})
	d.publishAgain()
	d.mu.Unlock()
	err = errors.Join(err, d.sweep(sweeps, ends...))
	if err != nil {
		d.metrics.failed.Inc()
		d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "network update not programmed", slog.Uint64("version", u.GetVersion()), slog.Any("error", err))
		return fmt.Errorf("program networks of version %d: %w", u.GetVersion(), err)
	}
	d.metrics.apply.Observe(time.Since(start).Seconds())
	return nil
}

// Version returns the version of the last update applied; zero before the first.
func (d *Dataplane) Version() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.want.Version()
}

// apply does the work of Apply in the order of a Plan, except for ending the connections of the addresses that it
// returns. Callers hold mu.
func (d *Dataplane) apply(u *skepv1.NetworkUpdate) ([]netplan.End, error) {
	u = d.withBridges(u)
	p := d.want.Merge(u)
	if err := d.announceAddress(); err != nil {
		d.cfg.Log.Warn("cannot announce this node's address by ARP", slog.Any("error", err))
	}
	if p.Node {
		d.updateLocalAddrLabel()
	}
	whole := u.GetComplete() || p.Node || len(p.Networks) > 0 || d.broken
	// The journal is written before anything is removed, so that a restart cannot restore a removed name.
	// New forwarding entries carry no traffic yet, so they need not wait for it.
	written := make(chan error, 1)
	go func() { written <- d.journal.add(p.Update, d.want) }()
	var errs []error
	held := false
	if !whole {
		var err error
		held, err = d.updateEncryption(p, false)
		errs = append(errs, err, d.forward(p.Route), d.policies.Ensure(d.policyPlan(), &kernel.Report{Repair: true}))
		d.policies.SyncFastPath(d.overlaySwitch, d.fastPorts, false)
		d.admitPeers(p.Route)
	}
	errs = append(errs, <-written)
	d.names.Leave(p)
	if whole {
		errs = append(errs, d.converge(&kernel.Report{Repair: true}))
	} else {
		errs = append(errs, d.updateIPv6(p))
		errs = append(errs, d.balance(p.Balance), d.mesh.Update(d.meshPlan(&kernel.Report{Repair: true}), p.Publish, p.Keep), d.updateArrivals(p))
	}
	d.names.Merge(p)
	if p.Revoked {
		errs = append(errs, d.policies.EndRefused(d.policyPlan()))
	}
	if !whole {
		errs = append(errs, d.unforward(p.Unroute))
	}
	if held {
		_, err := d.updateEncryption(p, true)
		errs = append(errs, err)
	}
	return p.End, errors.Join(errs...)
}

// forward programs the forwarding entries of the given endpoints. Callers hold mu.
func (d *Dataplane) forward(list []netplan.Forward) error {
	entries := map[*kernel.Switch][]netplan.Entry{}
	for _, f := range list {
		n := d.want.Network(f.Network)
		if in := d.forwarding(n, f.VNI); in != nil {
			entries[in] = slices.AppendSeq(entries[in], d.entriesOf(n, f))
		}
	}
	var errs []error
	for in, list := range entries {
		errs = append(errs, in.Put(list))
	}
	return errors.Join(errs...)
}

// unforward removes the forwarding entries of the given endpoints, unless they have been replaced. Callers hold mu.
func (d *Dataplane) unforward(list []netplan.Forward) error {
	entries := map[*kernel.Switch][]netplan.Entry{}
	for _, f := range list {
		if in := d.forwarding(d.want.Network(f.Network), f.VNI); in != nil {
			entries[in] = append(entries[in], d.want.Stale(f)...)
		}
	}
	var errs []error
	for in, list := range entries {
		errs = append(errs, in.Delete(list))
	}
	return errors.Join(errs...)
}

// forwarding returns the switch that holds the forwarding entries of a network's segment; nil if there is none.
func (d *Dataplane) forwarding(n *skepv1.OverlayNetwork, vni uint32) *kernel.Switch {
	in := d.switchOf(n)
	if in == nil || in.Routed || in.Links[vni] == (kernel.Segment{}) {
		return nil
	}
	return in
}

// entriesOf yields the kernel's forwarding entries for an endpoint. In a tunnel, nodes have their tunnel addresses.
func (d *Dataplane) entriesOf(n *skepv1.OverlayNetwork, f netplan.Forward) iter.Seq[netplan.Entry] {
	if d.transport(n).Tunnel {
		f.Node = netplan.TunnelAddr(f.NodeID)
	}
	return f.Entries()
}

// balance updates the backends of services in the sandboxes of their networks. Callers hold mu.
func (d *Dataplane) balance(list []netplan.Balance) error {
	if len(list) == 0 {
		return nil
	}
	var errs []error
	for _, s := range d.sandboxes {
		var mine []netplan.Balance
		for _, o := range s.Overlays {
			mine = append(mine, d.balancesIn(s, o, list)...)
		}
		errs = append(errs, d.updateServices(s, mine))
	}
	return errors.Join(errs...)
}

// converge compares the kernel with the desired state, and repairs it if x.Repair is set. Callers hold mu.
func (d *Dataplane) converge(x *kernel.Report) error {
	x.Whole = true
	defer d.endComparison()
	needed := d.needed()
	errs := []error{d.reclaimSwarmPorts(x), d.ensureNetworks(needed, x), d.policies.Ensure(d.policyPlan(), x)}
	for _, id := range sortedKeys(d.sandboxes) {
		x.At(d.sandboxes[id].networks()...)
		errs = append(errs, d.ensureSandbox(d.sandboxes[id], x))
	}
	for _, n := range needed { // now that the links are there
		x.At(n.GetId())
		errs = append(errs, d.ensureRoutes(n, x))
	}
	x.At(d.want.Ingress().GetId())
	errs = append(errs, d.mesh.Ensure(d.meshPlan(x), x))
	x.At()
	if slices.ContainsFunc(needed, d.inSwitch) {
		errs = append(errs, d.tidySwitch(x))
	} else if d.overlaySwitch != nil && x.Repair {
		errs = append(errs, d.closeSwitch())
	}
	if x.Repair {
		d.policies.SyncFastPath(d.overlaySwitch, d.fastPorts, true)
	}
	errs = append(errs, d.encryption.Tidy(d.encryptionPlan(x), x), d.tidyProbes())
	if slices.ContainsFunc(leases(d.state.Leases), func(a netip.Addr) bool { return a.IsValid() }) {
		err := d.ensureBridge(x)
		d.ready = err == nil
		errs = append(errs, err)
	}
	errs = append(errs, d.router.Ensure(x))
	d.firewalls.Watch(d.firewallTraffic(), x)
	return errors.Join(errs...)
}

// endComparison ends a comparison and discards the kernel state cached for it.
func (d *Dataplane) endComparison() {
	for _, f := range d.comparing {
		f.EndComparison()
	}
	d.comparing = nil
}

// Check compares the kernel with the desired state and reports every difference without repairing it.
func (d *Dataplane) Check(ctx context.Context) ([]string, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	x := &kernel.Report{}
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.converge(x)
	return x.Found, err
}
