package dataplane

import (
	"net/netip"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

var _ runtime.Network = (*Dataplane)(nil)

// localPlan returns the desired state of the local network. Callers hold mu.
func (d *Dataplane) localPlan() local.Plan {
	p := local.Plan{Address: d.state.Address, MTU: d.settings.MTU}
	for _, id := range sortedKeys(d.state.Leases) {
		l := d.state.Leases[id]
		if len(l.Ports) > 0 {
			p.Containers = append(p.Containers, l.published())
		}
		if l.Addr.IsValid() {
			p.Links = append(p.Links, d.localLink(id, l))
		}
	}
	return p
}

// localLink describes a container's link to the local network. Callers hold mu.
func (d *Dataplane) localLink(id string, l lease) local.Link {
	link := local.Link{
		Path: d.netns(id), Addr: netip.PrefixFrom(l.Addr, d.state.Address.Bits()), Name: l.interfaceOf(localNetworkKey), MAC: l.Local.MAC,
		// A container with its own networks must not be reachable over the local network from containers that share none.
		Isolated: len(l.Overlays) > 0 || d.settings.NoICC, Publishes: len(l.Ports) > 0,
	}
	link.Ports6 = d.ports6(id, l)
	for _, o := range l.Overlays {
		if mtu := int(d.want.Network(o.NetworkID).GetMtu()); mtu != 0 && (link.MaxMTU == 0 || mtu < link.MaxMTU) {
			link.MaxMTU = mtu
		}
	}
	return link
}

// published returns the ports of a lease.
func (l lease) published() local.Published { return local.Published{Addr: l.Addr, Ports: l.Ports} }

// connect links a container to the local network. Callers hold mu.
func (d *Dataplane) connect(id string, l lease) error {
	link := d.localLink(id, l)
	if err := d.local.Connect(link, d.state.Address.Addr(), d.settings.MTU); err != nil || len(l.Local.DriverOpts) == 0 {
		return err
	}
	return kernel.WithinPath(link.Path, func(ns netns.NsHandle) error { return setUpInterface(ns, "bridge", link.Name, l.Local) })
}

// ensureBridge creates or repairs the local network. Callers hold mu.
func (d *Dataplane) ensureBridge(x *kernel.Report) error { return d.local.Ensure(d.localPlan(), x) }
