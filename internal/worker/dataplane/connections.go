package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The connections of a removed endpoint are ended outside mu, but before Apply returns. Their address therefore cannot
// get a new owner meanwhile, except for a container of this node, which waits for that.

const (
	// parallelSweeps is how many namespaces are swept at once. The first sweep of each mostly waits for the kernel.
	parallelSweeps = 8
	// deliveryPoll is how often, at first, AwaitDelivery looks at a container's sockets.
	deliveryPoll = 20 * time.Millisecond
	// responseWait and finWait limit the wait for a container's clients, and for the mere end of a connection. Any client
	// can stall, and the container's replacement waits meanwhile.
	responseWait, finWait = 5 * time.Second, time.Second
)

// sweep is the work of ending the connections of removed addresses in one namespace.
type sweep struct {
	ns   netns.NsHandle
	gone map[netip.Addr]bool
	// mesh is set for the routing mesh, which has no sockets, but clients elsewhere.
	mesh bool
	// subnets is set if the namespace must begin to record its peers in them.
	subnets []netip.Prefix
}

// planSweeps returns the sweeps of the routing mesh and of the sandboxes that may have connections with removed endpoints.
// Callers hold mu, and pass the result to sweep.
func (d *Dataplane) planSweeps(list []netplan.End) (sweeps []sweep, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	byNetwork := map[string]map[netip.Addr]bool{}
	for _, e := range slices.DeleteFunc(list, d.hasNewOwner) {
		if byNetwork[e.Network] == nil {
			byNetwork[e.Network] = map[netip.Addr]bool{}
		}
		byNetwork[e.Network][e.Addr] = true
	}
	d.ending = map[netip.Addr]bool{}
	add := func(path string, w sweep) {
		ns, failed := netns.GetFromPath(path)
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("open network namespace: %w", failed))
			return
		}
		w.ns = ns
		sweeps = append(sweeps, w)
		maps.Copy(d.ending, w.gone)
	}
	if gone := byNetwork[d.want.Ingress().GetId()]; len(gone) > 0 && d.mesh.Space != nil {
		add(d.meshNS(), sweep{gone: gone, mesh: true})
	}
	for _, s := range d.sandboxes {
		if w, needed := d.sweepOf(s, byNetwork); needed {
			add(d.netns(s.id), w)
		}
	}
	return sweeps, err
}

// takeUnended returns the addresses whose sweep has failed in the last update, and that no other task has. Callers hold
// mu.
func (d *Dataplane) takeUnended() []netplan.End {
	list := d.unended
	d.unended = nil
	return slices.DeleteFunc(list, func(e netplan.End) bool {
		owner := d.want.End(e.Network, e.Addr).GetName()
		return owner != "" && owner != e.Name
	})
}

// hasNewOwner reports whether another container of this node already has the address of a removed endpoint. Tasks arrive
// on another stream than their endpoints, which can be behind. Callers hold mu.
func (d *Dataplane) hasNewOwner(e netplan.End) bool {
	for _, s := range d.sandboxes {
		if slices.ContainsFunc(s.Overlays, func(o runtime.OverlayRequest) bool { return o.NetworkID == e.Network && hasAddr(o, e.Addr) }) {
			return strings.TrimPrefix(s.Name, "/") != e.Name
		}
	}
	return false
}

func hasAddr(o runtime.OverlayRequest, a netip.Addr) bool {
	return o.Address.Addr() == a || o.Address6.Addr() == a
}

// sweepOf returns the sweep of a sandbox, given the removed addresses of each network. Callers hold mu.
func (d *Dataplane) sweepOf(s *sandbox, byNetwork map[string]map[netip.Addr]bool) (_ sweep, needed bool) {
	w := sweep{gone: map[netip.Addr]bool{}}
	for _, o := range s.Overlays {
		for a := range byNetwork[o.NetworkID] {
			if !hasAddr(o, a) {
				w.gone[a] = true
			}
		}
	}
	if len(w.gone) == 0 {
		return w, false
	}
	subnets := d.subnetsOf(s)
	if slices.Equal(subnets, d.peerSubnets[s.id]) {
		if some, complete := d.takePeers(s, w.gone); complete {
			return w, some
		}
	}
	w.subnets, d.peerSubnets[s.id] = subnets, subnets
	return w, true
}

// sweep runs the sweeps that planSweeps has returned. If one fails, the next update tries retry once more. Callers do not
// hold mu.
func (d *Dataplane) sweep(sweeps []sweep, retry ...netplan.End) error {
	if len(sweeps) == 0 {
		return nil
	}
	var group errgroup.Group
	group.SetLimit(parallelSweeps)
	for _, w := range sweeps {
		group.Go(func() error { return errors.Join(w.run(), w.ns.Close()) })
	}
	err := group.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		d.unended = retry
		clear(d.peerSubnets) // the addresses are no longer among the peers
	}
	clear(d.ending)
	d.endingDone.Broadcast()
	return err
}

func (w sweep) run() error {
	end := func(other func(kernel.Flow)) error {
		ended, err := kernel.EndFlows(w.ns, w.gone, other)
		if w.mesh {
			return errors.Join(err, kernel.ResetClients(w.ns, ended))
		}
		return errors.Join(err, kernel.ResetSockets(w.ns, ended, w.gone))
	}
	if w.subnets == nil {
		return end(nil)
	}
	return recordPeers(w.ns, w.subnets, func(add func(netip.Addr)) error {
		return end(func(f kernel.Flow) {
			add(f.Client())
			add(f.Server())
		})
	})
}

// awaitEnding waits until the connections of the former owners of a container's addresses have ended. Callers hold mu,
// which it releases meanwhile.
func (d *Dataplane) awaitEnding(overlays []runtime.OverlayRequest) {
	ending := func(o runtime.OverlayRequest) bool { return d.ending[o.Address.Addr()] || d.ending[o.Address6.Addr()] }
	for slices.ContainsFunc(overlays, ending) {
		d.endingDone.Wait()
	}
}

// AwaitDelivery implements runtime.Network.
func (d *Dataplane) AwaitDelivery(ctx context.Context, containerID string) {
	ns, err := netns.GetFromPath(d.netns(containerID))
	if err != nil {
		return // it has no namespace of its own
	}
	defer ns.Close() //nolint:errcheck // a read-only descriptor
	for start := time.Now(); ; {
		left, _ := kernel.UndeliveredIn(ns) // nothing, if the kernel does not support the query
		waited := time.Since(start)
		if pending := left.Requests || left.Responses && waited < responseWait || left.FIN && waited < finWait; !pending {
			return
		}
		select {
		case <-time.After(max(deliveryPoll, waited/10)):
		case <-ctx.Done():
			d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "container has exited, and a peer has not accepted all of its data in time",
				slog.String("container_id", containerID))
			return
		}
	}
}
