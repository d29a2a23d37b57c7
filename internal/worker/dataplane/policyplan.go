package dataplane

import (
	"net/netip"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/dns"
	"github.com/skep-dev/skep/internal/worker/dataplane/fastpath"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
)

// serviceOf returns a container's service: the one that managers report for its addresses, else the one in its labels.
func (d *Dataplane) serviceOf(l lease) string {
	for _, o := range l.Overlays {
		if id, _ := d.want.Closed(o.NetworkID, o.Address.Addr()); id != "" {
			return id
		}
	}
	return l.Service
}

// egressLinks returns the local network links of the containers that policies apply to. Callers hold mu.
func (d *Dataplane) egressLinks() []policy.EgressLink {
	var out []policy.EgressLink
	for _, id := range sortedKeys(d.state.Leases) {
		l := d.state.Leases[id]
		if !l.Addr.IsValid() {
			continue
		}
		service := d.serviceOf(l)
		isolated := d.enforces && d.want.Isolated(service)
		o, closed := d.want.Egress(service), isolated
		for _, n := range l.Overlays {
			closed = closed || d.want.Network(n.NetworkID).GetClosed()
		}
		if o.Unrestricted() && !closed {
			continue
		}
		servers := l.DNS
		if isolated && l.OwnDNS { // a team could name any address
			servers = nil
		}
		if len(l.Overlays) == 0 { // without the embedded resolver, it queries the servers directly
			names, _, _ := dns.ContainerSettings()
			for _, text := range names {
				if a, err := netip.ParseAddr(text); err == nil {
					servers = append(slices.Clip(servers), a)
				}
			}
		}
		link := policy.EgressLink{
			Container: id, Link: d.local.PortTo(l.Addr), Hardware: [6]byte(l.localMAC()), Addr: l.Addr, Servers: servers, Egress: o,
		}
		if len(d.ports6(id, l)) > 0 {
			link.Addr6 = d.local.Addr6(l.Addr)
		}
		out = append(out, link)
	}
	return out
}

// guardedPorts returns the links of this node's containers to closed networks, by switch. The links need not
// exist yet. Callers hold mu.
func (d *Dataplane) guardedPorts() map[*kernel.Switch][]policy.Port {
	out := map[*kernel.Switch][]policy.Port{}
	for _, id := range sortedKeys(d.state.Leases) {
		for _, o := range d.state.Leases[id].Overlays {
			service, closed := d.want.Closed(o.NetworkID, o.Address.Addr())
			if !closed || !d.enforces && d.want.Network(o.NetworkID).GetIngress() { // tasks of teams also run on such nodes
				continue
			}
			if f := d.switchOf(d.want.Network(o.NetworkID)); f != nil {
				out[f] = append(out[f], policy.Port{
					Container: id, Link: portName(id, o.NetworkID), Hardware: localnet.EndpointMAC(o), Addr: o.Address.Addr(), Addr6: o.Address6.Addr(),
					Network: o.NetworkID, Service: service,
				})
			}
		}
	}
	return out
}

// switchesInUse returns the switches of the networks that this node takes part in. Callers hold mu.
func (d *Dataplane) switchesInUse() map[*kernel.Switch]bool {
	out := map[*kernel.Switch]bool{}
	for _, n := range d.needed() {
		if f := d.switchOf(n); f != nil {
			out[f] = true
		}
	}
	return out
}

// policyPlan returns what network policies apply to on this node. Callers hold mu.
func (d *Dataplane) policyPlan() policy.Plan {
	return policy.Plan{State: d.want, Ports: d.guardedPorts(), Egress: d.egressLinks(), Switches: d.switchesInUse}
}

// fastPorts returns all ports of the bridges that have a guarded port, in unencrypted overlay networks. Packets of
// encrypted networks must pass through the rules of their bridges, and so must those of tasks that may only reply.
// Callers hold mu.
func (d *Dataplane) fastPorts() []fastpath.Port {
	var out []fastpath.Port
	guarded, repliesOnly := map[kernel.Segment]bool{}, map[kernel.Segment]bool{}
	add := func(n *skepv1.OverlayNetwork, p fastpath.Port) {
		if n == nil || localnet.IsLocal(n) || n.GetEncrypted() {
			return
		}
		p.Segment = d.overlaySwitch.Links[netplan.VNI(n, p.Addr)]
		if p.Segment != (kernel.Segment{}) {
			out = append(out, p)
			guarded[p.Segment] = guarded[p.Segment] || p.Guard != nil
			repliesOnly[p.Segment] = repliesOnly[p.Segment] || p.Guard != nil && p.Guard.RepliesOnly
		}
	}
	if own, err := netip.ParsePrefix(d.want.Node().GetIngressAddr()); err == nil {
		add(d.want.Ingress(), fastpath.Port{Link: mesh.ToIngress, Addr: own.Addr()})
	}
	for _, id := range sortedKeys(d.state.Leases) {
		for _, o := range d.state.Leases[id].Overlays {
			p := fastpath.Port{Link: portName(id, o.NetworkID), Addr: o.Address.Addr()}
			if service, closed := d.want.Closed(o.NetworkID, p.Addr); closed {
				p.Guard = d.want.Guard(o.NetworkID, service)
			}
			add(d.want.Network(o.NetworkID), p)
		}
	}
	return slices.DeleteFunc(out, func(p fastpath.Port) bool { return !guarded[p.Segment] || repliesOnly[p.Segment] })
}
