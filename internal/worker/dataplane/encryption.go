package dataplane

import (
	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/wireguard"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// openEncryption creates the encryption methods, which adopt the state left by a previous process. Register new
// methods here.
func (d *Dataplane) openEncryption() error {
	node := encrypt.Node{
		Namespace: d.hostNS, Links: d.host, Dir: d.cfg.Dir, ExecDir: d.cfg.ExecDir, Table: d.bridge, Log: d.cfg.Log,
		Look: func() { wake(d.ended) }, Relabel: func() { wake(d.labelsChanged) },
	}
	byESP, err := esp.New(node)
	if err != nil {
		return err
	}
	byWireGuard, err := wireguard.New(node, d.cfg.WireGuard)
	if err != nil {
		return err
	}
	d.encryption = encrypt.Methods{
		{Names: []string{netspec.ESP}, Method: byESP},
		{Names: []string{netspec.WireGuard, netspec.WireGuardVXLAN}, Method: byWireGuard},
	}
	return nil
}

// wake signals c without blocking.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // a signal is already pending
	}
}

// encryptionPlan returns what the methods of encryption must know. Callers hold mu.
func (d *Dataplane) encryptionPlan(x *kernel.Report) encrypt.Plan {
	return encrypt.Plan{
		State: d.want, Networks: d.needed(), Switch: d.overlaySwitch,
		MTU: func() (int, error) { under, err := d.underlay(x); return under.mtu, err },
	}
}

// updateEncryption programs what an update changed about the nodes of encrypted networks. Callers hold mu.
func (d *Dataplane) updateEncryption(p netplan.Plan, all bool) (held bool, err error) {
	if len(p.Encrypted) == 0 {
		return false, nil
	}
	return d.encryption.Update(d.encryptionPlan(&kernel.Report{Repair: true}), p, all)
}

// refuse returns the reason why this node cannot serve a network, or nil.
func (d *Dataplane) refuse(n *skepv1.OverlayNetwork) error {
	_, err := d.encryption.Transport(d.want.Node(), n)
	return err
}

// refuseMesh returns the reason why this node cannot join an ingress network, or nil.
func (d *Dataplane) refuseMesh(in *skepv1.OverlayNetwork) error {
	t, err := d.encryption.Transport(d.want.Node(), in)
	if err != nil {
		return err
	}
	return t.Blocked
}

// transport returns how a network's packets get to other nodes.
func (d *Dataplane) transport(n *skepv1.OverlayNetwork) encrypt.Transport {
	t, _ := d.encryption.Transport(d.want.Node(), n) // the error is checked where links are created
	return t
}

// inSwitch reports whether a network is in the shared switch.
func (d *Dataplane) inSwitch(n *skepv1.OverlayNetwork) bool { return !d.transport(n).Apart }

// switchOf returns the open switch that a network's links are in, nil without one.
func (d *Dataplane) switchOf(n *skepv1.OverlayNetwork) *kernel.Switch {
	if t := d.transport(n); t.Apart {
		return t.Switch
	}
	return d.overlaySwitch
}
