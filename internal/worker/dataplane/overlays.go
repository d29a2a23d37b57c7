package dataplane

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
)

// plainMTU is the MTU of links without encapsulation.
const plainMTU = 1500

// switchNS returns the path of the namespace that holds the bridges of overlay networks. The leading dot distinguishes
// it from the namespaces of containers.
func (d *Dataplane) switchNS() string { return filepath.Join(d.cfg.ExecDir, ".switch") }

// segmentNames returns the names of the links that are the segments of some networks.
func (d *Dataplane) segmentNames(networks []*skepv1.OverlayNetwork) map[string]bool {
	out := map[string]bool{}
	for _, n := range networks {
		for _, g := range netplan.Segments(n) {
			out[kernel.BridgeName(g.VNI)] = true
			if !localnet.IsLocal(n) {
				out[kernel.DeviceName(d.transport(n).Device, g.VNI)] = true
			}
		}
	}
	return out
}

// portName names the switch's end of a container's link to a network.
func portName(containerID, network string) string {
	sum := sha256.Sum256([]byte(containerID + "/" + network))
	return policy.LinkPrefix + hex.EncodeToString(sum[:7])
}

// makeSwitch makes the switch namespace unless it is there. Callers hold mu and close it.
func (d *Dataplane) makeSwitch() (*kernel.Switch, error) {
	fresh := !kernel.Pinned(d.switchNS())
	if err := kernel.MakeNamespace(d.switchNS()); err != nil {
		return nil, err
	}
	s, err := kernel.OpenAt(d.switchNS())
	if err != nil {
		return nil, err
	}
	f := kernel.NewSwitch(s, d.host)
	if !fresh {
		return f, nil
	}
	if err := kernel.Within(s.NS, kernel.BridgesOnly); err != nil {
		f.Close()
		return nil, errors.Join(err, kernel.RemoveNamespace(d.switchNS()))
	}
	return f, nil
}

// closeSwitch removes the namespace with all networks.
func (d *Dataplane) closeSwitch() error {
	f := d.overlaySwitch
	if f == nil {
		return kernel.RemoveNamespace(d.switchNS())
	}
	// Namespace teardown is asynchronous, so delete the links first to free their VNIs.
	errs := []error{f.KeepOnly(nil, &kernel.Report{Repair: true})}
	d.releaseSwitch()
	return errors.Join(append(errs, kernel.RemoveNamespace(d.switchNS()))...)
}

// releaseSwitch frees what this process holds of the switch. Its namespace stays.
func (d *Dataplane) releaseSwitch() {
	if d.overlaySwitch != nil {
		d.policies.CloseFastPath()
		d.overlaySwitch.Close()
		d.overlaySwitch = nil
	}
}

// enginesExtra is the VXLAN overhead that Docker Engines subtract from the MTU.
const enginesExtra = 50

// insideMTU returns a network's MTU on this node, given the MTU inside VXLAN. Docker Engines derive theirs from the
// network's configured underlay MTU, 1500 by default, so larger packets would not reach them.
func (d *Dataplane) insideMTU(n *skepv1.OverlayNetwork, vxlan int) int {
	mtu := d.transport(n).ContainerMTU(n, vxlan)
	if n.GetMtu() == 0 && localnet.IsLocal(n) {
		mtu = plainMTU
	}
	if localnet.IsLocal(n) || !d.want.Shared(n.GetId()) {
		return mtu
	}
	engines := plainMTU
	if n.GetMtu() != 0 {
		engines = int(n.GetMtu())
	}
	return min(mtu, engines-enginesExtra)
}

// ensureNetwork creates or repairs the bridge and VXLAN device of each segment of a network. Encryption, if
// required, must already be set up. Callers hold mu.
func (d *Dataplane) ensureNetwork(f *kernel.Switch, n *skepv1.OverlayNetwork, x *kernel.Report) error {
	if localnet.IsLocal(n) {
		return d.ensureBridgeNetwork(f, n, x)
	}
	t, err := d.encryption.Transport(d.want.Node(), n)
	if err != nil {
		return err
	}
	if f.Routed {
		for _, g := range netplan.Segments(n) {
			f.Links[g.VNI] = kernel.Segment{}
		}
		return nil
	}
	under, err := d.underlay(x)
	if err != nil {
		return err
	}
	src, port := under.src, under.port
	var tunnel *kernel.Switch
	switch {
	case t.Tunnel && t.Switch == nil: // the device would send unencrypted packets from the host
		return fmt.Errorf("network %s is not encrypted yet", n.GetName())
	case t.Tunnel:
		src, tunnel = netplan.TunnelAddr(d.want.Node().GetId()), t.Switch
	case netplan.ByESP(n): // its policies encrypt only packets from this address
		src = under.addr
	}
	if t.Port != 0 {
		port = t.Port
	}
	// Checksums stay enabled: without them, userspace WireGuard cannot batch packets.
	want := netlink.Vxlan{LinkAttrs: netlink.NewLinkAttrs(), SrcAddr: src.AsSlice(), Port: port}
	want.MTU = d.insideMTU(n, under.mtu)
	return f.EnsureSegments(n, t.Device, want, tunnel, x)
}

// needed returns the networks that this node takes part in now, sorted: those of its
// sandboxes, and the ingress network if it can.
func (d *Dataplane) needed() []*skepv1.OverlayNetwork {
	used := map[string]bool{}
	for _, l := range d.state.Leases {
		for _, o := range l.Overlays {
			used[o.NetworkID] = true
		}
	}
	if in := d.want.Ingress(); in != nil && d.want.Node().GetIngressAddr() != "" && d.refuse(in) == nil {
		used[in.GetId()] = true
	}
	var out []*skepv1.OverlayNetwork
	for _, id := range d.want.Networks() {
		if used[id] {
			out = append(out, d.want.Network(id))
		}
	}
	return out
}

// ensureNetworks creates or repairs all networks that this node takes part in: first their encryption, then their
// links and forwarding entries. Callers hold mu.
func (d *Dataplane) ensureNetworks(needed []*skepv1.OverlayNetwork, x *kernel.Report) error {
	if slices.ContainsFunc(needed, d.inSwitch) {
		if err := d.openSwitch(); err != nil {
			return err
		}
	}
	ready, err := d.encryption.Ensure(d.encryptionPlan(x), needed, x)
	errs, in := []error{err}, map[*kernel.Switch][]*skepv1.OverlayNetwork{}
	for _, n := range ready {
		f := d.switchOf(n)
		if in[f] == nil && !f.Routed {
			errs = append(errs, kernel.RetryDump(f.Look)) // without it ports are set up as new ones
			d.comparing = append(d.comparing, f)
		}
		in[f] = append(in[f], n)
		x.At(n.GetId())
		errs = append(errs, d.ensureNetwork(f, n, x))
	}
	for _, f := range d.comparing {
		errs = append(errs, f.SyncForwards(in[f], d.forwardingEntries, x))
	}
	return errors.Join(errs...)
}

// openNetworks creates the missing networks of a container whose lease is saved. Callers hold mu.
func (d *Dataplane) openNetworks(l lease, x *kernel.Report) error {
	var fresh []*skepv1.OverlayNetwork
	for _, o := range l.Overlays {
		n := d.want.Network(o.NetworkID)
		if d.inSwitch(n) {
			if err := d.openSwitch(); err != nil {
				return err
			}
		}
		// A routed network has no links of its own and is updated for every container.
		if f := d.switchOf(n); f == nil || slices.Contains(f.Segments(n), kernel.Segment{}) {
			fresh = append(fresh, n)
		}
	}
	ready, err := d.encryption.Ensure(d.encryptionPlan(x), fresh, x)
	if err == nil && len(ready) < len(fresh) {
		err = errors.New("a network is not encrypted yet")
	}
	if err != nil {
		return err
	}
	changed := map[*kernel.Switch][]*skepv1.OverlayNetwork{}
	for _, o := range l.Overlays {
		n := d.want.Network(o.NetworkID)
		if err := d.transport(n).Blocked; err != nil {
			return err
		}
		if !d.inSwitch(n) && !slices.Contains(fresh, n) {
			continue // the node itself is in it
		}
		f := d.switchOf(n)
		before := f.Segments(n)
		if err := d.ensureNetwork(f, n, x); err != nil {
			return err
		}
		if !slices.Equal(before, f.Segments(n)) {
			changed[f] = append(changed[f], n)
		}
	}
	// A network's first sandbox installs all its forwarding entries; later ones only remove the entries for themselves.
	var errs []error
	for f, networks := range changed {
		errs = append(errs, f.SyncForwards(networks, d.forwardingEntries, x))
	}
	return errors.Join(errs...)
}

// forwardingEntries returns a network's forwarding entries for other nodes.
func (d *Dataplane) forwardingEntries(n *skepv1.OverlayNetwork) netplan.Routes {
	w := d.want.Routes(n.GetId())
	if d.transport(n).Tunnel {
		return w.InTunnel()
	}
	return w
}

// openSwitch opens the shared switch namespace unless it is already open. Callers hold mu.
func (d *Dataplane) openSwitch() error {
	if d.overlaySwitch != nil && kernel.Pinned(d.switchNS()) {
		return nil
	}
	d.releaseSwitch()
	f, err := d.makeSwitch()
	if err != nil {
		return err
	}
	d.overlaySwitch = f
	return nil
}
