package dataplane

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// localNetworkKey is the key of the local network in the map of a container's interface names.
const localNetworkKey = ""

// networkIDs returns the networks of a lease in the order of a new container's interfaces. The local network is last.
func (l lease) networkIDs() []string {
	var out []string
	for _, o := range l.Overlays {
		out = append(out, o.NetworkID)
	}
	if l.Addr.IsValid() {
		out = append(out, localNetworkKey)
	}
	return out
}

// interfaceOf names a container's end of its link to a network; empty if it has none.
func (l lease) interfaceOf(network string) string {
	if l.Interfaces != nil {
		return l.Interfaces[network]
	}
	if i := slices.Index(l.networkIDs(), network); i >= 0 { // leases from before Skep 0.2.0 may have no names
		return fmt.Sprintf("eth%d", i)
	}
	return ""
}

// interfaces assigns names to the interfaces of a lease. Those that already exist in had keep their names.
func (l lease) interfaces(had lease) map[string]string {
	out, used := map[string]string{}, map[string]bool{}
	ids := l.networkIDs()
	for _, id := range ids {
		if name := had.interfaceOf(id); name != "" {
			out[id], used[name] = name, true
		}
	}
	chosen := l.wantedNames()
	for _, id := range ids {
		if name := chosen[id]; out[id] == "" && name != "" && !used[name] {
			out[id], used[name] = name, true
		}
	}
	next := 0
	for _, id := range ids {
		if out[id] != "" {
			continue
		}
		for used[fmt.Sprintf("eth%d", next)] {
			next++
		}
		out[id] = fmt.Sprintf("eth%d", next)
		used[out[id]] = true
	}
	return out
}

// leaveNetworks takes a running container out of the networks that its new lease does not name any
// more. Callers hold mu and have saved the new lease.
func (d *Dataplane) leaveNetworks(id string, had, l lease) error {
	if !kernel.Pinned(d.netns(id)) {
		return nil // its namespace was never created
	}
	var errs []error
	left := had
	left.Overlays = slices.DeleteFunc(slices.Clone(had.Overlays), func(o runtime.OverlayRequest) bool {
		return slices.ContainsFunc(l.Overlays, func(n runtime.OverlayRequest) bool {
			return n.NetworkID == o.NetworkID && n.Address == o.Address && n.Address6 == o.Address6
		})
	})
	if had.Addr.IsValid() && !l.Addr.IsValid() && len(had.Ports) > 0 {
		errs = append(errs, d.local.Unpublish(had.published()))
	}
	for network, name := range had.interfaces(had) {
		if l.interfaceOf(network) != name ||
			slices.ContainsFunc(left.Overlays, func(o runtime.OverlayRequest) bool { return o.NetworkID == network }) {
			errs = append(errs, d.unlink(id, name))
		}
	}
	if s := d.sandboxes[id]; s != nil && !sameNetworks(had, l) {
		// The resolver serves the old set of networks; it is recreated with the sandbox.
		s.dns.Close()
		s.dns = nil
		s.balancer.recheck() // the rules name its ports
		if len(l.Overlays) == 0 {
			errs = append(errs, kernel.WithinPath(d.netns(id), func(ns netns.NsHandle) error { return s.balancer.remove(ns) }))
			d.forgetSandbox(id)
		}
	}
	if len(left.Overlays) > 0 {
		errs = append(errs, d.leave(id, left))
	}
	return errors.Join(errs...)
}

func sameNetworks(a, b lease) bool {
	return a.Addr.IsValid() == b.Addr.IsValid() && slices.EqualFunc(a.Overlays, b.Overlays, func(x, y runtime.OverlayRequest) bool {
		return x.NetworkID == y.NetworkID && x.Address == y.Address && x.Address6 == y.Address6 && slices.Equal(x.Aliases, y.Aliases) &&
			slices.Equal(x.Links, y.Links)
	})
}

// unlink removes a container's interface with the other end of its link.
func (d *Dataplane) unlink(id, name string) error {
	h, err := kernel.HandleAt(d.netns(id))
	if err != nil {
		return err
	}
	defer h.Close()
	link, err := h.LinkByName(name)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		return nil
	}
	if err == nil {
		err = h.LinkDel(link)
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}

// remove deletes the service rules of a sandbox.
func (b *balancer) remove(ns netns.NsHandle) error {
	var errs []error
	for _, w := range b.families() {
		if w.Rules != nil {
			errs = append(errs, w.Rules.Remove(ns), peerRules(w.Rules.Table.Family, nil).Remove(ns))
		}
	}
	return errors.Join(errs...)
}

// restore rolls back a partly failed change of a connected container's networks. Callers hold mu.
func (d *Dataplane) restore(id string, had, l lease) error {
	d.state.Leases[id] = had
	return errors.Join(d.save(), d.leaveNetworks(id, l, had), d.attach(id, had))
}

// isolate disconnects a container from all its networks.
func (d *Dataplane) isolate(id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	had, known := d.state.Leases[id]
	if !known {
		return nil
	}
	delete(d.state.Leases, id)
	err := errors.Join(d.save(), d.leaveNetworks(id, had, lease{}))
	d.ports.Release(id)
	return err
}
