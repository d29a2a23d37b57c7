// Package wireguard encrypts overlay networks by WireGuard.
//
// Each network has its own namespace on each node, with a WireGuard device and the links of the node's containers.
// The namespace routes between them, does proxy ARP for remote endpoints, and has no other uplink. So there is no VXLAN
// device that accepts forged packets, networks with the same subnet stay separate, and without the device there is no
// route. A node accepts from a peer only packets of endpoints that the managers have placed there, and from a container
// only packets with its own source address.
//
// The ingress network carries client addresses, and uses MAC addresses to identify the node that a task must reply to.
// Its namespace therefore has bridges and VXLAN devices, like the switch of unencrypted networks. Their packets travel
// through WireGuard, in which each node has an address derived from its id. The VXLAN devices' sockets are in that
// namespace, so they are reachable only through the tunnel.
//
// A network that is encrypted in place (netspec.WireGuardVXLAN) has such a tunnel too. Its bridges, its VXLAN devices
// and the links of its containers stay in the shared switch, and only the devices' sockets are in its namespace.
//
// Keys. A node generates its own private key and keeps it only in memory, in the devices: a restarted daemon reads it
// back from them, and a rebooted node generates a new one. Each pair of nodes in a network also shares a preshared key,
// which the leader derives. Sessions are rekeyed every two minutes with the current preshared key, and keep working
// during key rotation.
//
// If the kernel has no WireGuard, each network gets a userspace process (package device), which outlives the daemon.
//
// The Method owns the namespaces .wg-ID and everything in them, except the links of containers and the VXLAN devices,
// which the data plane creates.
package wireguard

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// prefix is the name prefix of the networks' namespaces.
const prefix = ".wg-"

// Method implements encrypt.Method.
type Method struct {
	node     encrypt.Node
	program  []string // runs a userspace device
	can      []string // available implementations: netspec.WireGuard, netspec.UserspaceWireGuard
	ipv6     bool     // the kernel has IPv6, which the tunnels for VXLAN need
	private  device.Key
	networks map[string]*network // the open ones, by id
}

// network is the state of one encrypted network on this node.
type network struct {
	*kernel.Switch

	id, name string
	device   Device
	link     netlink.Link                  // the device's, when last looked at; nil without one
	blocked  error                         // why the node takes no part in the ingress network; nil if it does
	peers    map[device.Key]netip.AddrPort // endpoints received from the managers
	unwatch  func()                        // nil unless the device's process is being watched
}

// Device is a running WireGuard device.
type Device interface {
	Read() (device.Config, error)
	Write(c device.Changes) error
}

// New detects the available WireGuard implementations and recovers the private key from the devices of a previous
// process. program is the command that runs a userspace device (device.ServeArgs); without it, only kernel WireGuard
// is available.
func New(node encrypt.Node, program []string) (*Method, error) {
	m := &Method{node: node, program: program, ipv6: kernel.HasIPv6(), networks: map[string]*network{}}
	if m.probe() == nil {
		m.can = append(m.can, netspec.WireGuard)
	}
	if f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0); err == nil {
		_ = f.Close()
		if len(program) > 0 {
			m.can = append(m.can, netspec.UserspaceWireGuard)
		}
	}
	spaces, err := filepath.Glob(filepath.Join(node.ExecDir, prefix+"*"))
	if err != nil {
		return nil, err
	}
	for _, path := range spaces {
		if !kernel.Pinned(path) {
			continue
		}
		if c, err := Open(path).Read(); err == nil && !c.Private.IsZero() {
			m.private = c.Private
			return m, nil
		}
	}
	m.private, err = device.NewPrivateKey()
	return m, err
}

// probe tests for kernel WireGuard by creating a device in a temporary namespace.
func (m *Method) probe() error {
	return kernel.TryWithin(filepath.Join(m.node.ExecDir, ".probe-wg"), func(ns netns.NsHandle) error {
		return device.MakeKernel(m.node.Links, ns, 1420)
	})
}

// Open returns the device of the network namespace at path: the userspace device if its process is running, otherwise
// the kernel device, which may not exist.
func Open(path string) Device {
	if p, running := device.Find(socket(path)); running {
		return p
	}
	return &device.Kernel{Within: func(f func() error) error { return kernel.WithinPath(path, func(netns.NsHandle) error { return f() }) }}
}

func (m *Method) path(id string) string {
	return filepath.Join(m.node.ExecDir, prefix+id[:min(12, len(id))])
}

// socket returns the path of the control socket of a namespace's userspace device.
func socket(path string) string { return path + ".sock" }

// Labels implements encrypt.Method. Nodes without WireGuard also report their public key.
func (m *Method) Labels() []string {
	public := m.private.Public()
	labels := []string{fmt.Sprintf("%s=%x", netspec.WireGuardKeyLabel, public[:])}
	if len(m.can) == 0 {
		return labels
	}
	can := m.can
	if m.ipv6 {
		can = append(slices.Clip(can), netspec.WireGuardVXLAN)
	}
	return append(labels, netspec.EncryptionLabel+"="+strings.Join(can, ","))
}

// carriesVXLAN reports whether a network's device carries VXLAN packets between nodes, rather than those of containers.
func carriesVXLAN(n *skepv1.OverlayNetwork) bool {
	return n.GetIngress() || n.GetEncryption() == netspec.WireGuardVXLAN
}

// Transport implements encrypt.Method.
func (m *Method) Transport(_ *skepv1.LocalNode, n *skepv1.OverlayNetwork) (encrypt.Transport, error) {
	t := encrypt.Transport{Apart: true, MTU: routedMTU}
	if carriesVXLAN(n) {
		t.Device, t.Tunnel, t.MTU, t.Overhead = "vx", true, bridgedMTU, vxlanExtra6
	}
	if n.GetEncryption() == netspec.WireGuardVXLAN {
		t.Apart, t.Device = false, "wx" // the unencrypted device is still there when this one is created
	}
	if w := m.networks[n.GetId()]; w != nil {
		t.Switch, t.Blocked = w.Switch, w.blocked
		if w.link != nil {
			t.Link = w.link.Attrs().Index
		}
		if w.Routed {
			t.Out = t.Link
		}
	}
	switch {
	case n.GetEncryptionPort() == 0:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %q, but has no UDP port for that", n.GetName(), n.GetEncryption())
	case t.Tunnel && !m.ipv6:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, for which this node's kernel lacks IPv6", n.GetName(),
			n.GetEncryption())
	case len(m.can) == 0:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, which this node cannot do", n.GetName(), n.GetEncryption())
	}
	return t, nil
}

// Ensure implements encrypt.Method.
func (m *Method) Ensure(p encrypt.Plan, networks []*skepv1.OverlayNetwork, r *kernel.Report) (ready []*skepv1.OverlayNetwork, err error) {
	var errs []error
	for _, n := range networks {
		r.At(n.GetId())
		encrypted, err := m.ensure(p, n, r)
		errs = append(errs, err)
		if encrypted {
			ready = append(ready, n)
		}
	}
	return ready, errors.Join(errs...)
}

// ensure creates or repairs a network's namespace and device, and reports whether its containers can be connected.
func (m *Method) ensure(p encrypt.Plan, n *skepv1.OverlayNetwork, r *kernel.Report) (encrypted bool, err error) {
	t, err := m.Transport(p.Node(), n)
	if err != nil {
		return false, err
	}
	w, err := m.open(n, r)
	if err != nil || w == nil {
		return false, err
	}
	vxlan, err := p.MTU()
	if err != nil {
		return false, err
	}
	mtu := t.ContainerMTU(n, vxlan)
	if t.Tunnel {
		mtu = max(mtu+vxlanExtra6, encrypt.MinMTU6)
	}
	w.link, err = m.ensureLink(w, mtu, r)
	if err != nil || w.link == nil {
		return false, err
	}
	_, err = m.ensurePeers(w, p, n, true, r)
	if t.Tunnel {
		if addressed := w.ensureAddress(netplan.TunnelAddr(p.Node().GetId()), r); addressed != nil {
			return false, errors.Join(err, addressed)
		}
	}
	return true, err
}

// open returns the open namespace of a network; nil if it is missing and r.Repair is not set.
func (m *Method) open(n *skepv1.OverlayNetwork, r *kernel.Report) (*network, error) {
	path := m.path(n.GetId())
	if w := m.networks[n.GetId()]; w != nil {
		if kernel.Pinned(path) {
			return w, nil
		}
		w.close()
		delete(m.networks, n.GetId())
	}
	if !kernel.Pinned(path) && !r.Add(kernel.KindLink, "network %s: its namespace is missing", n.GetName()) {
		return nil, nil //nolint:nilnil // repairs are disabled
	}
	if err := kernel.MakeNamespace(path); err != nil {
		return nil, err
	}
	space, err := kernel.OpenAt(path)
	if err != nil {
		return nil, err
	}
	w := &network{Switch: kernel.NewSwitch(space, space.Handle), id: n.GetId(), name: n.GetName(), peers: map[device.Key]netip.AddrPort{}}
	w.Routed = !carriesVXLAN(n)
	setUp := kernel.BridgesOnly
	if w.Routed {
		setUp = routesOnly
	}
	if err := kernel.Within(w.NS, setUp); err != nil {
		w.close()
		return nil, err
	}
	m.networks[n.GetId()] = w
	return w, nil
}

// routesOnly configures the calling thread's namespace for a routed network: it enables forwarding and reverse path
// filtering, and disables ICMP redirects.
func routesOnly() error {
	return kernel.Sysctls(
		[2]string{"net/ipv4/ip_forward", "1"}, [2]string{"net/ipv6/conf/all/forwarding", "1"},
		[2]string{"net/ipv4/conf/all/rp_filter", "1"}, [2]string{"net/ipv4/conf/default/rp_filter", "1"},
		[2]string{"net/ipv4/conf/all/send_redirects", "0"}, [2]string{"net/ipv4/conf/default/send_redirects", "0"})
}

// Update implements encrypt.Method.
func (m *Method) Update(p encrypt.Plan, u netplan.Plan, all bool) (held bool, err error) {
	var errs []error
	for _, id := range u.Encrypted {
		n, w := p.Network(id), m.networks[id]
		if n == nil || w == nil || w.link == nil {
			continue // this node is not in the network
		}
		more, err := m.ensurePeers(w, p, n, all, &kernel.Report{Repair: true})
		held, errs = held || more, append(errs, err)
	}
	return held, errors.Join(errs...)
}

// Tidy implements encrypt.Method.
func (m *Method) Tidy(p encrypt.Plan, r *kernel.Report) error {
	keep := map[string]bool{}
	for _, n := range p.Networks {
		if netspec.ByWireGuard(n.GetEncryption()) {
			keep[filepath.Base(m.path(n.GetId()))] = true
		}
	}
	entries, err := os.ReadDir(m.node.ExecDir)
	if err != nil {
		return fmt.Errorf("list namespaces: %w", err)
	}
	var errs []error
	for _, e := range entries {
		name := e.Name()
		if !strings.HasPrefix(name, prefix) || strings.HasSuffix(name, ".sock") || strings.HasSuffix(name, ".sock+") || keep[name] ||
			!r.Add(kernel.KindLink, "namespace %s serves no network", name) {
			continue
		}
		errs = append(errs, m.remove(filepath.Join(m.node.ExecDir, name)))
	}
	return errors.Join(errs...)
}

// Close implements encrypt.Method. There are no files.
func (m *Method) Close(bool) error {
	for id, w := range m.networks {
		w.close()
		delete(m.networks, id)
	}
	return nil
}

func (w *network) close() {
	if w.unwatch != nil {
		w.unwatch()
	}
	w.Close()
}
