// Package esp encrypts overlay networks with the kernel's IPsec (RFC 4303).
//
// Such a network is a VXLAN in the node's switch, like an unencrypted one, on UDP port 21819. The host encrypts its
// packets with AES-128-GCM in transport mode, using one security association per direction between two nodes,
// regardless of how many networks they share.
//
// Three safeguards prevent plaintext from being sent or accepted:
//
//   - The switch marks what containers send. The host encrypts packets to the port only if they have the mark, and a
//     policy blocks all others: those of host processes, container egress traffic, and forwarded packets. The mark is
//     cleared when a packet enters another namespace.
//   - Packets that arrive at the port must have come through one of our associations, each of which accepts only such
//     packets from its node.
//   - Host nftables rules cover what policies do not see: packets from the host to itself, sockets whose owner may set
//     marks, and packets sent after the policies were removed externally.
//
// Keys. The leader derives a key for each direction between two nodes, in three generations: the newest, the one used
// for sending, and the previous one. A node receives with all three, so two nodes can communicate while only one has
// received a rotation. A key is sent only to its two nodes and is never written to disk, so a removed node knows no
// key that others still use.
//
// A key must never be reused with a restarted sequence number. A recreated association therefore resumes its counters
// (memory), and a node whose kernel has lost associations reports a new random number, its epoch, which is an input to
// key derivation. Lost associations are not recreated until new keys arrive. A key that reappears after it was replaced
// also counts as lost, because leaders of different versions may derive keys differently.
//
// The kernel looks up an association by a 32-bit SPI and an address. Two nodes whose SPIs collide at a third cannot be
// distinguished until the next rotation, nor can two nodes with the same address until one of them is lost: the log and
// `skep net check` report them (netplan.ESP.Clashes).
//
// The Method owns its node's associations, policies and rules, the file .esp next to the namespaces, and a cache of
// kernel state. Its parts are rules.go (nftables), memory.go (sequence counters), known.go (the cache, which makes the
// cost of changing one node independent of the number of nodes) and package xfrm (IPsec).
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
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// device is the name prefix of the networks' VXLAN devices.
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

// New detects kernel support for ESP and adopts the state left by a previous process.
func New(node encrypt.Node) (*Method, error) {
	m := &Method{node: node, memory: &memory{}, present: true}
	m.able = m.probe() == nil
	return m, m.recover()
}

// probe creates everything that ESP needs in a temporary namespace.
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
	errs := []error{x.Put(sa, xfrm.Counters{}), x.PutOutbound(netplan.ESPPolicy{Src: a, SAID: sa.SAID})}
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
	return []string{netspec.EncryptionLabel + "=" + netspec.ESP, netspec.ESPEpochLabel + "=" + m.memory.Epoch}
}

// Transport implements encrypt.Method.
func (m *Method) Transport(node *skepv1.LocalNode, n *skepv1.OverlayNetwork) (encrypt.Transport, error) {
	t := encrypt.Transport{Device: device, Port: netspec.ESPPort, Mark: xfrm.Mark, MTU: mtu}
	switch {
	case !m.able:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, which this node cannot do", n.GetName(), netspec.ESP)
	case node.GetVxlanPort() == netspec.ESPPort:
		return t, model.Errorf(model.Unimplemented, "network %s is encrypted by %s, whose UDP port %d is that of this swarm's other overlays",
			n.GetName(), netspec.ESP, netspec.ESPPort)
	}
	return t, nil
}

// mtu returns the inner MTU of VXLAN over ESP, given that of unencrypted VXLAN. ESP adds 24 bytes, and pads the
// payload plus its two-byte trailer to a multiple of four.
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
		local = m.memory.Local
		if !local.IsValid() {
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

// mine returns the local addresses that this node's associations may use.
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

// ensure creates or repairs the associations, policies and rules of all networks. It must precede their devices.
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
			if have.Guards[i] || !r.Add(kernel.KindRules, "ESP: the policy %s that guards UDP port %d is missing", g.Dir, netspec.ESPPort) {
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

// sync reconciles associations and outbound policies with want. Unless all is set, it defers removals.
func (m *Method) sync(
	x *xfrm.Handle, have xfrm.Observed, local netip.Addr, want netplan.ESP, all bool, r *kernel.Report,
) (held bool, err error) {
	for _, text := range want.Clashes {
		r.AddUnrepairable(kernel.KindForward, "ESP: %s, until keys are changed: skep net rotate-keys", text)
		if !slices.Contains(m.clashes, text) {
			m.node.Log.Warn("two nodes cannot be told apart until keys are changed: skep net rotate-keys", slog.String("clash", text))
		}
	}
	m.clashes = want.Clashes
	if r.Repair && m.memory.Local != local { // otherwise the state of the previous address remains to be removed
		m.memory.Local, m.memory.needsRewrite = local, true
	}
	ops := want.Diff(have.ESP)
	if !all {
		additions := netplan.Additions(ops)
		held, ops = len(additions) < len(ops), additions
	}
	var errs []error
	var applied []netplan.ESPOp
	for _, op := range ops {
		done, err := m.do(x, op, r)
		errs = append(errs, err)
		if done {
			applied = append(applied, op)
		}
	}
	m.memory.completeFound(want.SAs, have.SAs)
	m.memory.forget(want.SAs, have.SAs)
	if !r.Repair {
		return held, errors.Join(errs...)
	}
	for _, op := range applied {
		have.Do(op)
	}
	m.known = nil
	err = errors.Join(append(errs, m.save())...)
	if err == nil {
		m.known = know(local, have.ESP, want)
	}
	return held, err
}

// do carries out one operation, if r allows, and reports whether it is done.
func (m *Method) do(x *xfrm.Handle, op netplan.ESPOp, r *kernel.Report) (done bool, err error) {
	switch {
	case op.Way != nil && op.Put:
		if !r.Add(kernel.KindForward, "ESP: the encryption policy for %s is missing or differs", op.Way.Dst) {
			return false, nil
		}
		err = x.PutOutbound(*op.Way)
	case op.Way != nil:
		if !r.Add(kernel.KindForward, "ESP: unexpected encryption policy for %s", op.Way.Dst) {
			return false, nil
		}
		err = x.RemoveOutbound(*op.Way)
	case op.Put:
		return m.put(x, op.SA, r)
	default:
		if !r.Add(kernel.KindForward, "ESP: unexpected association %#08x from %s to %s", op.SA.SPI, op.SA.Src, op.SA.Dst) {
			return false, nil
		}
		err = m.remove(x, op.SA)
	}
	return err == nil, err
}

// put creates an association, resuming its sequence numbers.
func (m *Method) put(x *xfrm.Handle, sa netplan.SA, r *kernel.Report) (done bool, err error) {
	const missing = "ESP: association %#08x from %s to %s is missing or differs"
	if !r.Repair {
		r.AddUnrepairable(kernel.KindForward, missing, sa.SPI, sa.Src, sa.Dst)
		return false, nil
	}
	c, usable := m.memory.counters(sa)
	if !usable {
		// Reusing the key would repeat sequence numbers. The node has requested new keys from the managers.
		return false, nil
	}
	r.Add(kernel.KindForward, missing, sa.SPI, sa.Src, sa.Dst)
	if err := x.Put(sa, c); err != nil {
		return false, err
	}
	m.memory.made(sa)
	return true, nil
}

// remove deletes an association and records its sequence numbers.
func (m *Method) remove(x *xfrm.Handle, sa netplan.SA) error {
	is, c, err := x.Look(sa.SAID)
	switch {
	case errors.Is(err, unix.ESRCH): // already removed externally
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

// removeAll removes this node's ESP state from the host's kernel, for the address family of local.
func (m *Method) removeAll(x *xfrm.Handle, local netip.Addr, r *kernel.Report) error {
	have, err := x.Observe(m.mine(local))
	if err != nil {
		return err
	}
	_, err = m.sync(x, have, local, netplan.ESP{}, true, r)
	errs := []error{err}
	for i, g := range x.Guards() {
		// Another daemon of this host may need them.
		if have.Guards[i] && !have.Others && r.Add(kernel.KindRules, "ESP: unexpected policy %s for UDP port %d", g.Dir, netspec.ESPPort) {
			errs = append(errs, x.RemoveGuard(g))
		}
	}
	if r.Repair {
		errs = append(errs, m.hostRules(local).Remove(m.node.Namespace))
	}
	return errors.Join(errs...)
}

// leaveFamily removes the state of this node's previous address, if that was in the other address family.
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
