package dataplane

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// routerSandbox takes the place of a container ID for the namespace of the HTTPS router. Unlike a container, the router
// has no link to the local network, no resolver and no names.
const routerSandbox = "skep-router"

// RouterNamespace returns the path of the HTTPS router's network namespace.
func (d *Dataplane) RouterNamespace() string { return d.netns(routerSandbox) }

// AttachRouter creates the namespace of the HTTPS router if necessary, and connects it to exactly the given networks.
// It returns the IDs of those that the router is in; the error explains the others. It does not wait for networks that
// this node has not received.
func (d *Dataplane) AttachRouter(ctx context.Context, links []runtime.OverlayRequest) (joined []string, err error) {
	if err := makeRouterNamespace(d.RouterNamespace()); err != nil {
		return nil, err
	}
	d.mu.Lock()
	l := d.state.Leases[routerSandbox]
	d.state.Leases[routerSandbox] = l // without a lease, a failed Attach would remove the namespace
	d.mu.Unlock()
	had := l.Overlays
	var errs []error
	var kept, added []runtime.OverlayRequest
	for _, link := range links {
		if slices.ContainsFunc(had, func(h runtime.OverlayRequest) bool {
			return h.NetworkID == link.NetworkID && h.Address == link.Address && h.Address6 == link.Address6
		}) {
			kept = append(kept, link)
		} else {
			added = append(added, link)
		}
	}
	attach := func(links []runtime.OverlayRequest) error {
		now, cancel := context.WithCancel(ctx)
		cancel() // Attach uses the context only to wait for networks
		_, err := d.Attach(now, runtime.SandboxRequest{ContainerID: routerSandbox, Service: routespec.RouterService, Overlays: links})
		return err
	}
	if len(kept) < len(had) {
		errs = append(errs, attach(kept))
	}
	if all := slices.Concat(kept, added); len(added) > 1 && attach(all) == nil {
		kept, added = all, nil
	}
	for _, link := range added { // one at a time, so that a failure does not affect the others
		next := append(slices.Clip(kept), link)
		if err := attach(next); err != nil {
			errs = append(errs, fmt.Errorf("join network %s: %w", link.Name, err))
		} else {
			kept = next
		}
	}
	for _, link := range kept {
		joined = append(joined, link.NetworkID)
	}
	return joined, errors.Join(errs...)
}

// makeRouterNamespace creates a namespace that does not forward packets between the networks of different teams, and
// accepts none in one network that claim to come from another. A new namespace inherits the host's settings.
func makeRouterNamespace(path string) error {
	if err := kernel.MakeNamespace(path); err != nil {
		return err
	}
	return kernel.WithinPath(path, func(netns.NsHandle) error {
		return kernel.Sysctls(
			[2]string{"net/ipv4/ip_forward", "0"}, [2]string{"net/ipv4/conf/default/forwarding", "0"},
			[2]string{"net/ipv6/conf/all/forwarding", "0"},
			[2]string{"net/ipv4/conf/all/rp_filter", "1"}, [2]string{"net/ipv4/conf/default/rp_filter", "1"},
			// Each request in flight to a task and each websocket needs a source port.
			[2]string{"net/ipv4/ip_local_port_range", "1024\t65535"}, [2]string{"net/ipv4/tcp_tw_reuse", "1"},
		)
	})
}

// DetachRouter removes the namespace of the HTTPS router, if there is one.
func (d *Dataplane) DetachRouter() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.state.Leases[routerSandbox]; !known && !kernel.Pinned(d.netns(routerSandbox)) {
		return nil
	}
	return d.drop(routerSandbox)
}
