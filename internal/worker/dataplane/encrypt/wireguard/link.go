package wireguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard/device"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// timeout bounds starting and ending a userspace device.
const timeout = 30 * time.Second

// internetKeepalive is below the 30 s after which routers and stateful firewalls may forget a UDP flow. Probes are not
// enough: they visit few peers at a time, and stop with the daemon.
const internetKeepalive = 25 * time.Second

// ensureLink finds, starts or restarts the device of a network, and returns its link.
func (m *Method) ensureLink(w *network, mtu int, r *kernel.Report) (netlink.Link, error) {
	p, running := device.Find(socket(m.path(w.id)))
	link, err := w.Find(device.Link)
	if err != nil {
		return nil, err
	}
	_, inKernel := link.(*netlink.Wireguard)
	if link == nil || !inKernel && !running {
		if !r.Add(kernel.KindLink, "network %s: its WireGuard device is missing", w.name) {
			return nil, nil //nolint:nilnil // repairs are disabled
		}
		p, err = m.start(w, p, mtu)
		if err != nil {
			return nil, err
		}
		link, err = w.Handle.LinkByName(device.Link)
		if err != nil {
			return nil, fmt.Errorf("find WireGuard device of network %s: %w", w.name, err)
		}
	}
	if p == nil {
		w.device = &device.Kernel{Within: func(f func() error) error { return kernel.Within(w.NS, f) }}
	} else {
		w.device = p
		if w.unwatch == nil {
			w.unwatch, err = p.Watch(m.node.Look)
			if err != nil {
				return nil, err
			}
		}
	}
	if link.Attrs().MTU != mtu && r.Add(kernel.KindLink, "network %s: the MTU of its WireGuard device is not %d", w.name, mtu) {
		if err := w.Handle.LinkSetMTU(link, mtu); err != nil {
			return nil, fmt.Errorf("set MTU of network %s: %w", w.name, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 && r.Add(kernel.KindLink, "network %s: its WireGuard device is down", w.name) {
		if err := w.Handle.LinkSetUp(link); err != nil {
			return nil, fmt.Errorf("bring up WireGuard device of network %s: %w", w.name, err)
		}
	}
	return link, nil
}

// start creates a network's device and returns its process, or nil for a kernel device. If old is not nil, it is a
// process that has lost its link and is stopped first.
func (m *Method) start(w *network, old *device.Process, mtu int) (*device.Process, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // bounded; there is no caller to cancel it
	defer cancel()
	if w.unwatch != nil {
		w.unwatch()
		w.unwatch = nil
	}
	if old != nil {
		if err := old.Close(ctx); err != nil {
			return nil, err
		}
	}
	if slices.Contains(m.can, netspec.WireGuard) {
		return nil, device.MakeKernel(m.node.Links, w.NS, mtu)
	}
	path := m.path(w.id)
	serving := device.Serving{Namespace: path, Socket: socket(path), MTU: mtu}
	return device.Start(ctx, m.program, m.node.Namespace, serving, filepath.Join(m.node.Dir, "wireguard.log"))
}

// remove ends the device of a network and removes its namespace.
func (m *Method) remove(path string) error {
	for id, w := range m.networks {
		if m.path(id) == path {
			w.close()
			delete(m.networks, id)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // bounded; there is no caller to cancel it
	defer cancel()
	var errs []error
	if p, ok := device.Find(socket(path)); ok {
		errs = append(errs, p.Close(ctx))
	}
	for _, name := range []string{socket(path), socket(path) + "+"} {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		m.node.Log.Warn("encrypted network not removed", slog.String("namespace", path), slog.Any("error", err))
	}
	return errors.Join(append(errs, kernel.RemoveNamespace(path))...)
}

// want returns the desired configuration of a network's device, and the endpoints of its peers.
func (m *Method) want(p encrypt.Plan, n *skepv1.OverlayNetwork) (device.Config, map[device.Key]netip.AddrPort) {
	want := device.Config{Private: m.private, Port: uint16(n.GetEncryptionPort()), Peers: map[device.Key]device.Peer{}}
	at := map[device.Key]netip.AddrPort{}
	own, _ := netip.ParseAddr(p.Node().GetDataAddr())
	onInternet := p.Node().GetInternet() || netspec.Public(own)
	for _, p := range p.Peers(n.GetId()) {
		if len(p.Public) != len(device.Key{}) || !p.Addr.IsValid() {
			continue // a node without usable encryption parameters is sent nothing
		}
		peer := device.Peer{Endpoint: netip.AddrPortFrom(p.Addr, want.Port)}
		if onInternet || netspec.Public(p.Addr) {
			peer.Keepalive = internetKeepalive
		}
		if len(p.Preshared) == len(peer.Preshared) {
			peer.Preshared = device.Key(p.Preshared)
		}
		if carriesVXLAN(n) {
			p.Addresses = nil
		}
		// In a routed network, only probes use the node's tunnel address.
		for _, a := range append(p.Addresses, netplan.TunnelAddr(p.Node)) {
			peer.Allowed = append(peer.Allowed, netip.PrefixFrom(a, a.BitLen()))
		}
		key := device.Key(p.Public)
		want.Peers[key], at[key] = peer, peer.Endpoint
	}
	return want, at
}

// ensurePeers reconciles the peers of a network's device. Unless all is set, removals are deferred because traffic
// may still be routed there; held reports whether any were.
func (m *Method) ensurePeers(w *network, p encrypt.Plan, n *skepv1.OverlayNetwork, all bool, r *kernel.Report) (held bool, err error) {
	have, err := w.device.Read()
	if err != nil {
		return !all, fmt.Errorf("network %s: %w", w.name, err)
	}
	want, at := m.want(p, n)
	moved := map[device.Key]bool{}
	for k, to := range at {
		moved[k] = w.peers[k].IsValid() && w.peers[k] != to
	}
	changes := device.Diff(want, have, moved)
	if !all {
		changes, held = additions(changes)
	}
	if changes.Empty() {
		w.peers, w.blocked = at, nil
		return held, nil
	}
	if !r.Add(kernel.KindForward, "network %s: its WireGuard device differs: %d nodes to remove, %d to change", w.name, len(changes.Remove),
		len(changes.Peers)) {
		return held, nil
	}
	switch err := w.device.Write(changes); {
	case errors.Is(err, unix.EADDRINUSE):
		err = model.Errorf(model.Conflict, "network %s: UDP port %d is in use on this node: free it, or create the network with another --opt %s",
			w.name, want.Port, netspec.EncryptionPortOption)
		if n.GetIngress() && !n.GetEncryptionPending() { // every node is in it, and the others must not wait for this one
			w.blocked, err = err, nil
		}
		return !all, err
	case err != nil:
		return !all, fmt.Errorf("network %s: %w", w.name, err)
	}
	w.peers, w.blocked = at, nil
	return held, nil
}

// additions returns c without its removals, and whether it had any. An address that moves is added to its new peer,
// which implicitly removes it from the old one.
func additions(c device.Changes) (added device.Changes, held bool) {
	held = len(c.Remove) > 0
	c.Remove = nil
	peers := make([]device.Change, 0, len(c.Peers))
	for _, p := range c.Peers {
		held = held || len(p.Drop) > 0
		p.Drop = nil
		if !p.Empty() {
			peers = append(peers, p)
		}
	}
	c.Peers = peers
	return c, held
}
