package dataplane

import (
	"log/slog"
	"net/netip"
	"slices"
	"time"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/fastpath"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
)

// fastRetry is how long the fast path stays disabled after a failure.
const fastRetry = 10 * time.Minute

// followFast syncs the fast path with links and policies; relinked means that links may be new. The fast path is
// optional, so an error only disables it. Callers hold mu.
func (d *Dataplane) followFast(relinked bool) {
	if d.cfg.NoFastPath || time.Since(d.fastFailed) < fastRetry {
		return
	}
	ports := d.fastPorts()
	if len(ports) == 0 {
		d.closeFast()
		return
	}
	var err error
	if d.fast == nil {
		d.fast, err = fastpath.Open(d.overlaySwitch.Handle)
	}
	if err == nil {
		err = d.fast.Follow(ports, relinked)
	}
	if err == nil {
		d.fastFailed = time.Time{}
		d.metrics.fast.Set(1)
		return
	}
	if d.fastFailed.IsZero() {
		d.cfg.Log.Info("network policies work without their fast path", slog.Any("error", err))
	}
	d.fastFailed = time.Now()
	d.closeFast()
}

// closeFast leaves all packets to the bridges. Callers hold mu.
func (d *Dataplane) closeFast() {
	if d.fast != nil {
		_ = d.fast.Close() // only descriptors
		d.fast = nil
		d.metrics.fast.Set(0)
	}
}

// fastPorts returns all ports of the bridges that have a guarded port, in unencrypted overlay networks. Packets of
// encrypted networks must pass through the rules of their bridges.
func (d *Dataplane) fastPorts() []fastpath.Port {
	if g := d.guarded[d.overlaySwitch]; g == nil || len(g.ports) == 0 {
		return nil
	}
	var out []fastpath.Port
	guarded := map[kernel.Segment]bool{}
	add := func(n *skepv1.OverlayNetwork, p fastpath.Port) {
		if n == nil || isBridge(n) || n.GetEncrypted() {
			return
		}
		if p.Segment = d.overlaySwitch.Links[netplan.VNI(n, p.Addr)]; p.Segment != (kernel.Segment{}) {
			out = append(out, p)
			guarded[p.Segment] = guarded[p.Segment] || p.Guard != nil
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
	return slices.DeleteFunc(out, func(p fastpath.Port) bool { return !guarded[p.Segment] })
}
