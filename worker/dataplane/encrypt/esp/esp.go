// Package esp encrypts overlay networks by the kernel's IPsec (RFC 4303).
//
// Such a network is a VXLAN in the node's switch like a clear one, on UDP port 21819. The host encrypts
// its packets with AES-128-GCM in transport mode, by one association for each direction between two
// nodes, whatever number of networks they share.
//
// Three locks keep clear packets out and in:
//
//   - What a container sends gets a mark in the switch. Only with the mark the host encrypts packets to
//     the port, and a policy refuses all others: those of the host's processes, of containers that
//     use their way out, and forwarded ones. The mark is gone once a packet is in another namespace.
//   - What arrives at the port must have come by an association of ours, which takes only such packets
//     from that node.
//   - Rules of the host close what policies do not see: packets of the host to itself, sockets whose
//     owner may set marks, and what is sent after somebody has removed the policies.
//
// Keys. The leader derives a key for each direction between two nodes, in three generations: the newest,
// the one that is sent with, and the one before. A node receives with all three, so two nodes understand
// each other while only one has heard of a rotation. Only the two nodes are told a key, and none is ever
// written to disk, so a node that was removed knows nothing that others still use.
//
// A key must never be used again from its first number on. So an association that comes back goes on
// counting (memory), and a node whose kernel has lost associations reports another random number, its
// epoch, from which its keys follow as well. Until new keys come, what was lost stays lost. A key that
// comes back after another one took its place counts as lost, too: leaders of two versions may derive
// keys differently.
//
// The kernel finds an association by an index of 32 bits and an address. Two nodes whose indexes are the
// same for a third cannot be told apart until the next rotation, nor can two nodes with one address
// until one of them is lost: the log and `skep net check` name them (netplan.ESP.Clashes).
//
// The Method owns the associations, policies and rules of its node, the file .esp beside the namespaces,
// and what it knows of the kernel. Its parts are rules.go (nftables), memory.go (how far associations
// have counted), known.go (what the kernel has, so that a change of one node costs the same beside any
// number of others) and package xfrm (IPsec).
package esp

import (
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/netplan"
	"github.com/skep-dev/skep/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/worker/dataplane/encrypt/esp/xfrm"
	"github.com/skep-dev/skep/worker/dataplane/kernel"
	"github.com/skep-dev/skep/worker/dataplane/nft"
)

// device begins the names of the networks' VXLAN devices.
const device = "es"

// Method implements encrypt.Method.
type Method struct {
	node   encrypt.Node
	able   bool // the kernel has all that is needed
	memory *memory
	known  *known      // nil when all must be compared
	marks  nft.Watched // the switch's table
	marked *kernel.Switch
	rules  nft.Watched // the host's table
	// present is false once nothing of ours is in the kernel.
	present bool
	clashes []string // that were logged
}

// New finds out whether the kernel has ESP, and takes over what a former process left.
func New(node encrypt.Node) (*Method, error) {
	m := &Method{node: node, memory: &memory{}, present: true}
	m.able = m.probe() == nil
	return m, m.recover()
}

// probe makes all that ESP needs in a namespace of its own.
func (m *Method) probe() error {
	families := []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	if kernel.HasIPv6() {
		families = append(families, netip.MustParseAddr("2001:db8::1"))
	}
	return kernel.TryWithin(filepath.Join(m.node.ExecDir, ".probe-esp"), func(ns netns.NsHandle) error {
		errs := []error{marks().Write(ns)}
		for _, a := range families {
			errs = append(errs, probeFamily(ns, a), m.hostRules(a).Write(ns))
		}
		return errors.Join(errs...)
	})
}

func probeFamily(ns netns.NsHandle, a netip.Addr) error {
	x, err := xfrm.Open(ns, a.Is6())
	if err != nil {
		return err
	}
	defer x.Close()
	sa := netplan.SA{SAID: netplan.SAID{Dst: a.Next(), SPI: 0x1000}, Src: a, Key: netplan.ESPKey{1}}
	errs := []error{x.Put(sa, xfrm.Counters{}), x.PutWay(netplan.ESPWay{Src: a, SAID: sa.SAID})}
	for _, g := range x.Guards() {
		errs = append(errs, x.PutGuard(g))
	}
	return errors.Join(errs...)
}

// Labels implements encrypt.Method.
func (m *Method) Labels() []string {
	if !m.able {
		return nil
	}
	return []string{model.EncryptionLabel + "=" + model.ESP, model.ESPEpochLabel + "=" + m.memory.Epoch}
}

// Transport implements encrypt.Method.
func (m *Method) Transport(node *skepv1.LocalNode, n *skepv1.OverlayNetwork) (encrypt.Transport, error) {
	t := encrypt.Transport{Device: device, Port: model.ESPPort, Mark: xfrm.Mark, MTU: mtu}
	switch {
	case !m.able:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, which this node cannot do", n.GetName(), model.ESP)
	case node.GetVxlanPort() == model.ESPPort:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, whose UDP port %d is that of this swarm's other overlays", n.GetName(), model.ESP, model.ESPPort)
	}
	return t, nil
}

// mtu returns the MTU inside VXLAN that ESP encrypts, where that inside clear VXLAN is known: ESP
// adds 24 bytes, and fills what it encrypts with two bytes of its own up to a multiple of four.
func mtu(vxlan int) int {
	const headers = 30 // UDP, VXLAN and Ethernet, which are encrypted
	return (vxlan+headers-24)&^3 - headers - 2
}

// own returns the ids of the networks of a plan that are encrypted by ESP.
func own(p encrypt.Plan) []string {
	var out []string
	for _, n := range p.Networks {
		if netplan.ByESP(n) {
			out = append(out, n.GetId())
		}
	}
	return out
}

// within calls f with the host's IPsec, for the family of this node's address.
func (m *Method) within(p encrypt.Plan, f func(x *xfrm.Handle, local netip.Addr) error) error {
	local, err := netip.ParseAddr(p.Node().GetDataAddr())
	if err != nil {
		if local = m.memory.Local; !local.IsValid() {
			return nil // there was never anything to encrypt
		}
	}
	x, err := xfrm.Open(m.node.Namespace, local.Is6())
	if err != nil {
		return err
	}
	defer x.Close()
	return f(x, local)
}

// mine are the addresses that this node's associations begin or end at.
func (m *Method) mine(local netip.Addr) map[netip.Addr]bool {
	out := map[netip.Addr]bool{local: true}
	if m.memory.Local.IsValid() {
		out[m.memory.Local] = true // it had another address before
	}
	return out
}

// Ensure implements encrypt.Method. Networks share associations, so it compares all of them.
func (m *Method) Ensure(p encrypt.Plan, networks []*skepv1.OverlayNetwork, r *kernel.Report) (ready []*skepv1.OverlayNetwork, err error) {
	var errs []error
	for _, n := range networks {
		if _, err := m.Transport(p.Node(), n); err != nil {
			errs = append(errs, err)
		} else {
			ready = append(ready, n)
		}
	}
	if m.able {
		err = m.ensure(p, r)
	}
	if err != nil {
		return nil, err
	}
	return ready, errors.Join(errs...)
}

// ensure makes or mends what encrypts and guards all networks. It comes before their devices.
func (m *Method) ensure(p encrypt.Plan, r *kernel.Report) error {
	m.present = true
	return m.within(p, func(x *xfrm.Handle, local netip.Addr) error {
		if err := m.leaveFamily(local, r); err != nil {
			return err
		}
		have, err := x.Observe(m.mine(local))
		if err != nil {
			return err
		}
		for i, g := range x.Guards() {
			if have.Guards[i] || !r.Add(kernel.KindRules, "ESP: the policy %s that guards UDP port %d is missing", g.Dir, model.ESPPort) {
				continue
			}
			if err := x.PutGuard(g); err != nil {
				return err
			}
		}
		if m.marked != p.Switch {
			m.marks, m.marked = nft.Watched{}, p.Switch
		}
		m.marks.Want(marks())
		m.rules.Want(m.hostRules(local))
		if err := errors.Join(m.marks.Ensure(p.Switch.NS, r, "ESP, switch"), m.rules.Ensure(m.node.Namespace, r, "ESP, host")); err != nil {
			return err
		}
		_, err = m.sync(x, have, local, p.ESP(own(p)), true, r)
		return err
	})
}

// sync makes associations and ways those wanted; without all it holds removals back.
func (m *Method) sync(x *xfrm.Handle, have xfrm.Observed, local netip.Addr, want netplan.ESP, all bool, r *kernel.Report) (held bool, err error) {
	for _, text := range want.Clashes {
		r.Say(kernel.KindForward, "ESP: %s, until keys are changed: skep net rotate-keys", text)
		if !slices.Contains(m.clashes, text) {
			m.node.Log.Warn("two nodes cannot be told apart until keys are changed: skep net rotate-keys", slog.String("clash", text))
		}
	}
	m.clashes = want.Clashes
	if r.Repair && m.memory.Local != local { // else what is of another address is still to be removed
		m.memory.Local, m.memory.anew = local, true
	}
	ops := want.Diff(have.ESP)
	if !all {
		additions := netplan.Additions(ops)
		held, ops = len(additions) < len(ops), additions
	}
	var errs []error
	var did []netplan.ESPOp
	for _, op := range ops {
		done, err := m.do(x, op, r)
		if errs = append(errs, err); done {
			did = append(did, op)
		}
	}
	m.memory.told(want.SAs, have.SAs)
	m.memory.forget(want.SAs, have.SAs)
	if !r.Repair {
		return held, errors.Join(errs...)
	}
	for _, op := range did {
		have.Do(op)
	}
	m.known = nil
	if err = errors.Join(append(errs, m.save())...); err == nil {
		m.known = know(local, have.ESP, want)
	}
	return held, err
}

// do carries out one operation, if r allows, and reports whether it is done.
func (m *Method) do(x *xfrm.Handle, op netplan.ESPOp, r *kernel.Report) (done bool, err error) {
	switch {
	case op.Way != nil && op.Put:
		if !r.Add(kernel.KindForward, "ESP: packets to %s are not encrypted as they should be", op.Way.Dst) {
			return false, nil
		}
		err = x.PutWay(*op.Way)
	case op.Way != nil:
		if !r.Add(kernel.KindForward, "ESP: packets to %s are encrypted without reason", op.Way.Dst) {
			return false, nil
		}
		err = x.RemoveWay(*op.Way)
	case op.Put:
		return m.put(x, op.SA, r)
	default:
		if !r.Add(kernel.KindForward, "ESP: association %#08x from %s to %s is there without reason", op.SA.SPI, op.SA.Src, op.SA.Dst) {
			return false, nil
		}
		err = m.remove(x, op.SA)
	}
	return err == nil, err
}

// put makes an association, which goes on counting from where it was.
func (m *Method) put(x *xfrm.Handle, sa netplan.SA, r *kernel.Report) (done bool, err error) {
	const missing = "ESP: association %#08x from %s to %s is missing or another"
	if !r.Repair {
		r.Say(kernel.KindForward, missing, sa.SPI, sa.Src, sa.Dst)
		return false, nil
	}
	c, usable := m.memory.counters(sa)
	if !usable {
		// With the same key, packets would be sent under numbers that were used before. The node has
		// asked the managers for other keys.
		return false, nil
	}
	r.Add(kernel.KindForward, missing, sa.SPI, sa.Src, sa.Dst)
	if err := x.Put(sa, c); err != nil {
		return false, err
	}
	m.memory.made(sa)
	return true, nil
}

// remove removes an association and remembers how far it had counted.
func (m *Method) remove(x *xfrm.Handle, sa netplan.SA) error {
	is, c, err := x.Look(sa.SAID)
	switch {
	case errors.Is(err, unix.ESRCH): // somebody was faster
		m.memory.vanished(saidText(sa.SAID))
		return nil
	case err != nil:
		return err
	}
	if err := x.Remove(sa); err != nil {
		return err
	}
	is.Generation = sa.Generation
	m.memory.removed(is, c)
	return nil
}

// Tidy implements encrypt.Method.
func (m *Method) Tidy(p encrypt.Plan, r *kernel.Report) error {
	if !m.present || !m.able || len(own(p)) > 0 {
		return nil
	}
	return m.within(p, func(x *xfrm.Handle, local netip.Addr) error {
		if err := m.leaveFamily(local, r); err != nil {
			return err
		}
		errs := []error{m.removeAll(x, local, r)}
		if r.Repair {
			if p.Switch != nil {
				errs = append(errs, marks().Remove(p.Switch.NS))
			}
			m.marks, m.marked, m.rules = nft.Watched{}, nil, nft.Watched{}
			m.present = errors.Join(errs...) != nil
		}
		return errors.Join(errs...)
	})
}

// removeAll removes what the host's kernel has of ESP for the family of an address of this node.
func (m *Method) removeAll(x *xfrm.Handle, local netip.Addr, r *kernel.Report) error {
	have, err := x.Observe(m.mine(local))
	if err != nil {
		return err
	}
	_, err = m.sync(x, have, local, netplan.ESP{}, true, r)
	errs := []error{err}
	for i, g := range x.Guards() {
		// Another daemon of this host may need them.
		if have.Guards[i] && !have.Others && r.Add(kernel.KindRules, "ESP: the policy %s guards UDP port %d without reason", g.Dir, model.ESPPort) {
			errs = append(errs, x.RemoveGuard(g))
		}
	}
	if r.Repair {
		errs = append(errs, m.hostRules(local).Remove(m.node.Namespace))
	}
	return errors.Join(errs...)
}

// leaveFamily removes what is of this node's former address, if that was of the other family.
func (m *Method) leaveFamily(local netip.Addr, r *kernel.Report) error {
	was := m.memory.Local
	if !was.IsValid() || was.Is6() == local.Is6() {
		return nil
	}
	x, err := xfrm.Open(m.node.Namespace, was.Is6())
	if err != nil {
		return err
	}
	defer x.Close()
	return m.removeAll(x, was, r)
}

// Close implements encrypt.Method.
func (m *Method) Close(forget bool) error {
	if !forget {
		return nil
	}
	return m.removeFile()
}
