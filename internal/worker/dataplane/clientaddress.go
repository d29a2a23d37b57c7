package dataplane

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
)

// ensureSource creates or repairs what a sandbox in the ingress network needs to preserve client source addresses,
// if the kernel supports that. Callers hold mu.
func (d *Dataplane) ensureSource(ns netns.NsHandle, h *netlink.Handle, s *sandbox, x *kernel.Report) error {
	if !d.preservesSource {
		return nil
	}
	for _, o := range s.Overlays {
		in := d.want.Network(o.NetworkID)
		if !in.GetIngress() || !s.Addr.IsValid() {
			continue
		}
		want := mesh.Task{Interface: s.interfaceOf(o.NetworkID), Local: s.Addr, Subnet6: o.Address6.Masked(), UserNS: s.UserNS}
		for _, g := range netplan.Segments(in) {
			if g.Subnet.Contains(o.Address.Addr()) {
				want.Subnet = g.Subnet
			}
		}
		if !want.Subnet.IsValid() {
			continue
		}
		if s.answers == nil || s.answers.Task != want {
			s.answers = mesh.NewReturnPath(want)
		}
		_, _, s.answers.UDPPorts = d.ingressTask(s.lease)
		return s.answers.Ensure(ns, h, x, fmt.Sprintf("container %.12s, clients' addresses", s.id))
	}
	return nil
}

// probeSource tests the rules for source address preservation in a temporary namespace.
func (d *Dataplane) probeSource() error {
	return kernel.TryWithin(filepath.Join(d.cfg.ExecDir, ".probe"), mesh.ProbeReturnPath)
}

// ensureArrivals creates or repairs the arrival rules of a sandbox in the ingress network, or removes them if they
// are not needed. Callers hold mu.
func (d *Dataplane) ensureArrivals(ns netns.NsHandle, s *sandbox, x *kernel.Report) error {
	for _, o := range s.Overlays {
		if !d.want.Network(o.NetworkID).GetIngress() {
			continue
		}
		engines, ports := d.want.Engines(), d.want.Arrivals(o.Address.Addr())
		rules := mesh.ArrivalRules(s.interfaceOf(o.NetworkID), o.Address.Addr(), engines, ports)
		if len(engines) > 0 && len(ports) > 0 {
			return s.arrivals.Apply(ns, rules, x, fmt.Sprintf("container %.12s, ports forwarded by Docker Engines", s.id))
		}
		if !x.Repair {
			return nil
		}
		return s.arrivals.Clear(ns, rules)
	}
	return nil
}

// updateArrivals calls ensureArrivals for all sandboxes in the ingress network if the update may affect them.
// Callers hold mu.
func (d *Dataplane) updateArrivals(p netplan.Plan) error {
	if !p.Engines && (len(p.Publish) == 0 || len(d.want.Engines()) == 0) {
		return nil // where there are no engines, and were none, no sandbox has rules
	}
	ingress := d.want.Ingress().GetId()
	var errs []error
	for _, id := range sortedKeys(d.sandboxes) {
		s := d.sandboxes[id]
		if !slices.Contains(s.networks(), ingress) {
			continue
		}
		ns, err := netns.GetFromPath(d.netns(s.id))
		if err != nil {
			errs = append(errs, fmt.Errorf("open network namespace: %w", err))
			continue
		}
		errs = append(errs, d.ensureArrivals(ns, s, &kernel.Report{Repair: true}), ns.Close())
	}
	return errors.Join(errs...)
}
