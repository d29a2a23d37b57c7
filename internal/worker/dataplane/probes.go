package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/probe"
)

// PathFaults returns the paths to other nodes that keep failing their periodic probes.
func (d *Dataplane) PathFaults() []*skepv1.PathFault { return d.prober.Faults() }

// ProbePaths probes the paths to other nodes now, and returns those that fail.
func (d *Dataplane) ProbePaths(ctx context.Context) ([]*skepv1.PathFault, error) {
	unopened := d.syncProbes()
	faults, err := d.prober.Check(ctx)
	return faults, errors.Join(unopened, err)
}

// runProbes probes other nodes until ctx ends.
func (d *Dataplane) runProbes(ctx context.Context) {
	for failing := false; ; {
		err := d.syncProbes()
		if err != nil && !failing {
			d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "paths to other nodes are not probed, trying again", slog.Any("error", err))
		}
		failing = err != nil
		d.prober.Round()
		select {
		case <-ctx.Done():
			return
		case <-time.After(probe.Interval): // not a ticker: replies need the whole interval, also after a stall
		}
	}
}

// transportKey identifies a path: the networks with the same one share a port and an encryption.
type transportKey struct {
	in     *kernel.Switch
	device string
}

// probeDevice identifies the device of a path.
type probeDevice struct {
	in    *kernel.Switch
	index int
}

// probedPeers caches the peers of the paths, which take a pass over all endpoints to find. Its keys are the networks of
// a path, with their MTUs. Every update clears it, because versions repeat after a restore and in another swarm.
type probedPeers map[string]map[string]probe.Peer

// asProbed returns a network with the transport that probes test: a pending encryption takes the place of the plain one.
func asProbed(n *skepv1.OverlayNetwork) *skepv1.OverlayNetwork {
	if !n.GetEncryptionPending() {
		return n
	}
	n = proto.CloneOf(n)
	n.EncryptionPending = false
	return n
}

// probedSwitch returns the namespace in which a network's packets leave for other nodes; nil if it is not open.
func (d *Dataplane) probedSwitch(n *skepv1.OverlayNetwork) *kernel.Switch {
	if t := d.transport(n); t.Apart || t.Tunnel {
		return t.Switch
	}
	return d.overlaySwitch
}

// syncProbes gives the prober the paths that this node shares with others now.
func (d *Dataplane) syncProbes() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	shared := map[transportKey][]*skepv1.OverlayNetwork{}
	for _, n := range d.needed() {
		isIdle := n.GetIngress() && !d.want.Publishes() && !n.GetEncryptionPending()
		n = asProbed(n)
		t, f := d.transport(n), d.probedSwitch(n)
		if !d.answersProbes || localnet.IsLocal(n) || f == nil || isIdle {
			continue
		}
		// A network has links only once it is encrypted.
		if links := f.Segments(n); t.Link != 0 || t.Switch == nil && len(links) > 0 && links[0].VXLAN != 0 {
			shared[transportKey{f, t.Device}] = append(shared[transportKey{f, t.Device}], n)
		}
	}
	cached := d.probed
	d.probed = probedPeers{}
	var paths []probe.Path
	var errs []error
	for key, networks := range shared {
		path, err := d.probePath(key.in, networks, cached)
		if err != nil {
			errs = append(errs, err)
		} else if len(path.Peers) > 0 {
			paths = append(paths, path)
		}
	}
	return errors.Join(append(errs, d.prober.Set(paths))...)
}

// probePath returns the path of networks that have one transport, and creates its device if it has peers. Callers
// hold mu.
func (d *Dataplane) probePath(f *kernel.Switch, networks []*skepv1.OverlayNetwork, cached probedPeers) (probe.Path, error) {
	n, under := networks[0], d.under // as of the last comparison
	if under.err != nil || !under.src.IsValid() {
		return probe.Path{}, under.err
	}
	mtus, key := make([]int, len(networks)), ""
	for i, n := range networks {
		mtus[i] = d.insideMTU(n, under.mtu)
		key += fmt.Sprint(n.GetId(), "=", mtus[i], " ")
	}
	path := probe.Path{NodeID: d.want.Node().GetId(), Addr: under.addr, Encryption: n.GetEncryption(), Peers: cached[key]}
	if path.Peers == nil {
		path.Peers = d.probePeers(networks, mtus)
	}
	d.probed[key] = path.Peers
	if len(path.Peers) == 0 {
		return path, nil
	}
	t := d.transport(n)
	if t.Link != 0 {
		path.Device, path.Port = probeDevice{f, t.Link}, int(n.GetEncryptionPort())
		path.Open = func() (probe.Conn, error) { return probe.OpenTunnel(f.NS, t.Link, path.NodeID, t.Overhead) }
		return path, nil
	}
	index, port, err := f.EnsureProbeDevice(t.Device, f.Segments(n)[0].VXLAN, slices.Max(mtus))
	path.Device, path.Port = probeDevice{f, index}, port
	path.Open = func() (probe.Conn, error) { return probe.OpenVXLAN(f.NS, index, t.Mark) }
	return path, err
}

// probePeers returns the other nodes of some networks. Callers hold mu.
func (d *Dataplane) probePeers(networks []*skepv1.OverlayNetwork, mtus []int) map[string]probe.Peer {
	peers := map[string]probe.Peer{}
	for i, n := range networks {
		for id, node := range d.want.Nodes(n.GetId()) {
			peer := peers[id]
			peer.ID, peer.Addr, peer.MTU = id, node.Addr, max(peer.MTU, mtus[i])
			if node.Active {
				peer.Networks = append(peer.Networks, n.GetId())
			}
			peers[id] = peer
		}
	}
	return peers
}

// tidyProbes closes the paths in namespaces that were removed: an open socket keeps a namespace alive, with the port
// of its WireGuard device. Callers hold mu.
func (d *Dataplane) tidyProbes() error {
	return d.prober.Retain(func(device any) bool {
		open, _ := device.(probeDevice)
		return slices.ContainsFunc(d.needed(), func(n *skepv1.OverlayNetwork) bool { return d.probedSwitch(asProbed(n)) == open.in })
	})
}

// withProbeDevices adds the names of the probe devices that some networks may have to names.
func (d *Dataplane) withProbeDevices(names map[string]bool, networks []*skepv1.OverlayNetwork) map[string]bool {
	for _, n := range networks {
		if !localnet.IsLocal(n) {
			names[kernel.ProbeDeviceName(d.transport(n).Device)] = true
		}
	}
	return names
}
