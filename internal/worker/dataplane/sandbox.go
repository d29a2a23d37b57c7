package dataplane

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/dns"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/dataplane/mesh"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// announceTimeout limits how long a container waits for a network that the managers have not yet sent to this node.
const announceTimeout = 20 * time.Second

// sandbox is what this process holds of a container on overlay networks.
type sandbox struct {
	id string
	lease
	dns      *dns.Resolver
	balancer balancer
	answers  *mesh.ReturnPath // nil unless it is in the ingress network
	arrivals mesh.Arrivals
}

func (s *sandbox) networks() []string {
	var out []string
	for _, o := range s.Overlays {
		out = append(out, o.NetworkID)
	}
	return out
}

// awaitNetworks waits until all networks of a request are known, and refuses those that
// this node cannot serve.
func (d *Dataplane) awaitNetworks(ctx context.Context, overlays []runtime.OverlayRequest) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	for {
		d.mu.Lock()
		missing, changed := "", d.changed
		var refused error
		for _, o := range overlays {
			n := d.want.Network(o.NetworkID)
			switch {
			case n == nil:
				missing = o.Name
			case d.refuse(n) != nil:
				refused = d.refuse(n)
			case netplan.VNI(n, o.Address.Addr()) == 0:
				refused = model.Errorf(model.Invalid, "address %s is in no subnet of network %s", o.Address, o.Name)
			}
		}
		d.mu.Unlock()
		if refused != nil || missing == "" {
			return refused
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return model.Errorf(model.Unavailable, "this node has not yet received network %s from a manager", missing)
		}
	}
}

// addOverlays connects a container to its networks. Callers hold mu and have saved the lease.
func (d *Dataplane) addOverlays(id string, l lease) error {
	x := &kernel.Report{Repair: true}
	moved := d.setLocals(id, l)
	if err := errors.Join(d.openNetworks(l, x), d.unforward(moved)); err != nil {
		return err
	}
	if err := d.policies.Ensure(d.policyPlan(), x); err != nil {
		return err
	}
	s := d.sandboxes[id]
	if s == nil {
		s = &sandbox{id: id, arrivals: mesh.NewArrivals()} // its namespace is new
		d.sandboxes[id] = s
	}
	s.lease = l
	errs := []error{d.ensureSandbox(s, x)}
	d.policies.SyncFastPath(d.overlaySwitch, d.fastPorts, true)
	for _, o := range l.Overlays { // now that its link is there
		errs = append(errs, d.ensureRoutes(d.want.Network(o.NetworkID), x))
	}
	return errors.Join(errs...)
}

// setLocals marks a container's addresses as local in the desired state and DNS. It returns the affected forwards.
func (d *Dataplane) setLocals(id string, l lease) []netplan.Forward {
	var moved []netplan.Forward
	for _, o := range l.Overlays {
		moved = append(moved, d.want.SetLocal(o.NetworkID, o.Address.Addr())...)
		d.names.SetLocal(o.NetworkID, o.Address.Addr(), ownNames(id, l, o))
	}
	return moved
}

// unsetLocals reverses setLocals.
func (d *Dataplane) unsetLocals(l lease) []netplan.Forward {
	var moved []netplan.Forward
	for _, o := range l.Overlays {
		moved = append(moved, d.want.UnsetLocal(o.NetworkID, o.Address.Addr())...)
		d.names.UnsetLocal(o.NetworkID, o.Address.Addr())
	}
	return moved
}

// ownNames returns the names of a container in a network.
func ownNames(id string, l lease, o runtime.OverlayRequest) []string {
	if id == routerSandbox {
		return nil
	}
	names := append([]string{id, id[:min(12, len(id))]}, o.Aliases...)
	for _, n := range []string{l.Name, l.Hostname} {
		n = strings.TrimPrefix(n, "/")
		if n != "" {
			names = append(names, n)
		}
	}
	return names
}

// shownNames returns the DNS names to display for a container, its own name first.
func shownNames(id string, l lease, o runtime.OverlayRequest) []string {
	var out []string
	for _, n := range slices.Concat([]string{strings.TrimPrefix(l.Name, "/")}, o.Aliases, []string{id[:min(12, len(id))], l.Hostname}) {
		if n != "" && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	return out
}

// ensureSandbox creates or repairs a container's links, rules and resolver. Callers hold mu.
func (d *Dataplane) ensureSandbox(s *sandbox, x *kernel.Report) error {
	in, err := kernel.OpenAt(d.netns(s.id))
	if err != nil {
		return err
	}
	defer in.Close()
	ns, h := in.NS, in.Handle
	under, err := d.underlay(x)
	if err != nil && slices.ContainsFunc(s.Overlays, func(o runtime.OverlayRequest) bool { return !d.localNets.Has(o.NetworkID) }) {
		return err
	}
	var errs []error
	if x.Repair {
		errs = append(errs, d.adoptIPv6(s))
	}
	var balances []netplan.Balance
	for _, o := range s.Overlays {
		n := d.want.Network(o.NetworkID)
		if n == nil {
			continue // removed while in use: the container keeps what it has
		}
		p := port{sandbox: s, overlay: o, name: s.interfaceOf(o.NetworkID), vni: netplan.VNI(n, o.Address.Addr()), mtu: d.insideMTU(n, under.mtu)}
		p.isolated = d.separates(o.NetworkID)
		if err := d.ensurePort(&p, in, n, x); err != nil {
			errs = append(errs, fmt.Errorf("connect to network %s: %w", n.GetName(), err))
		}
		balances = append(balances, d.balancesIn(s, o, d.want.Balances(o.NetworkID))...)
	}
	errs = append(errs, d.ensureLocalLink(h, s, x), d.ensureSource(ns, h, s, x), d.ensureArrivals(ns, s, x))
	if s.dns == nil && s.id != routerSandbox && x.Add(kernel.KindNames, "container %.12s: its DNS resolver is not running", s.id) {
		s.dns, err = d.listen(ns, s)
		if err != nil {
			errs = append(errs, err)
		}
	}
	s.balancer.plan(balances, s.dns.Ports())
	err = s.balancer.ensure(ns, x, fmt.Sprintf("container %.12s", s.id))
	keepsResetFlows := len(s.Overlays) > 0 && !s.balancer.forgetsResetFlows
	if err == nil && x.Repair && keepsResetFlows { // after the rules, which load conntrack
		err = kernel.Within(ns, kernel.ForgetResetFlows)
		s.balancer.forgetsResetFlows = err == nil
	}
	return errors.Join(append(errs, err)...)
}

// balancesIn returns the balances in list that belong to one network of a sandbox, as the sandbox sees them.
func (d *Dataplane) balancesIn(s *sandbox, o runtime.OverlayRequest, list []netplan.Balance) []netplan.Balance {
	if s.id == routerSandbox { // it connects to tasks, never to the addresses of services
		return nil
	}
	var out []netplan.Balance
	for _, b := range list {
		if b.Network == o.NetworkID {
			out = append(out, d.want.OrSelf(b, s.Service, o.Address.Addr(), o.Address6.Addr()))
		}
	}
	return out
}

// ensureLocalLink creates the link to the local network if it is missing.
func (d *Dataplane) ensureLocalLink(h *netlink.Handle, s *sandbox, x *kernel.Report) error {
	name := s.interfaceOf(localNetworkKey)
	if _, err := h.LinkByName(name); err == nil || !s.Addr.IsValid() {
		return nil
	}
	if !x.Add(kernel.KindLink, "container %.12s: %s to the local network is missing", s.id, name) {
		return nil
	}
	if err := d.ensureBridge(x); err != nil {
		return err
	}
	return d.connect(s.id, s.lease)
}

// port is a container's link to one network.
type port struct {
	*sandbox

	overlay runtime.OverlayRequest
	name    string
	vni     uint32
	mtu     int
	// isolated keeps it from the other ports of its bridge.
	isolated bool
}

// ensurePort creates or repairs a container's link to one of its networks. Callers hold mu.
func (d *Dataplane) ensurePort(p *port, in *kernel.Space, n *skepv1.OverlayNetwork, x *kernel.Report) error {
	if !d.localNets.HasParent(n.GetId()) {
		return p.ensure(d.switchOf(n), in.NS, in.Handle, x)
	}
	what := fmt.Sprintf("container %.12s, network %s", p.id, n.GetName())
	link, err := in.Find(p.name)
	if err != nil {
		return err
	}
	if link == nil {
		if !x.Add(kernel.KindLink, "%s: link is missing", what) {
			return nil
		}
		if err := d.localNets.AddInterface(in, p.overlay, portName(p.id, n.GetId()), p.name); err != nil {
			return err
		}
		link, err = in.Handle.LinkByName(p.name)
		if err != nil {
			return fmt.Errorf("find %s: %w", p.name, err)
		}
		if err := setUpInterface(in.NS, n.GetName(), p.name, p.overlay.EndpointOptions); err != nil {
			return err
		}
	}
	if err := p.address(in.NS, in.Handle, link, false, x, what); err != nil {
		return err
	}
	return d.localNets.EnsureDefaultRoutes(in, link, n.GetId(), p.member(), x, what)
}

// ensure creates or repairs both ends of the link.
func (p *port) ensure(f *kernel.Switch, ns netns.NsHandle, h *netlink.Handle, x *kernel.Report) error {
	if f == nil {
		return nil // the failure to open the switch was already reported
	}
	bridge, ok := f.Links[p.vni]
	if !ok {
		return nil // the missing bridge was already reported
	}
	what := fmt.Sprintf("container %.12s, network %s", p.id, p.overlay.Name)
	outer := portName(p.id, p.overlay.NetworkID)
	link, err := f.Find(outer)
	if err != nil {
		return err
	}
	eth, err := h.LinkByName(p.name)
	if err != nil {
		eth = nil
	}
	fresh := link == nil || eth == nil
	if fresh {
		if !x.Add(kernel.KindLink, "%s: link is missing", what) {
			return nil
		}
		link, err = p.make(f, ns, bridge.Bridge, link)
		if err != nil {
			return err
		}
		eth, err = h.LinkByName(p.name)
		if err != nil {
			return fmt.Errorf("find %s: %w", p.name, err)
		}
	}
	if link.Attrs().MasterIndex != bridge.Bridge && x.Add(kernel.KindLink, "%s: link is not in its bridge", what) {
		if err := f.Handle.LinkSetMasterByIndex(link, bridge.Bridge); err != nil {
			return fmt.Errorf("put %s into its bridge: %w", outer, err)
		}
		fresh = true // as a port
	}
	if !f.Routed {
		if err := f.EnsurePort(link.Attrs().Index, localnet.EndpointMAC(p.overlay), fresh, x, what); err != nil {
			return err
		}
	}
	if fresh && p.isolated {
		if err := f.Handle.LinkSetIsolated(link, true); err != nil {
			return fmt.Errorf("isolate %s: %w", outer, err)
		}
	}
	if err := errors.Join(kernel.EnsureMTU(f.Handle, link, p.mtu, x, what), kernel.EnsureMTU(h, eth, p.mtu, x, what)); err != nil {
		return err
	}
	if link.Attrs().Flags&net.FlagUp == 0 && x.Add(kernel.KindLink, "%s: link is down", what) {
		if err := f.Handle.LinkSetUp(link); err != nil {
			return fmt.Errorf("bring up %s: %w", outer, err)
		}
	}
	if err := p.address(ns, h, eth, f.Routed, x, what); err != nil {
		return err
	}
	if fresh {
		if err := setUpInterface(ns, p.overlay.Name, p.name, p.overlay.EndpointOptions); err != nil {
			return err
		}
	}
	if !f.Routed || !x.Repair {
		return nil
	}
	return p.ensureRouted(f, h, link, eth)
}

// make creates the veth pair. stale, if not nil, is a leftover switch end, which is deleted first.
func (p *port) make(f *kernel.Switch, ns netns.NsHandle, bridge int, stale netlink.Link) (netlink.Link, error) {
	if err := f.Remove(stale); err != nil {
		return nil, fmt.Errorf("remove stale link: %w", err)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.MasterIndex, attrs.Flags = portName(p.id, p.overlay.NetworkID), p.mtu, bridge, net.FlagUp
	if f.Routed {
		attrs.MasterIndex, attrs.HardwareAddr = 0, router()
	}
	mac := localnet.EndpointMAC(p.overlay)
	if err := f.Handle.LinkAdd(kernel.Veth(attrs, ns, p.name, mac[:])); err != nil {
		return nil, fmt.Errorf("make link: %w", err)
	}
	if err := kernel.WithoutIPv6(ns, p.name); err != nil { // until it gets such an address
		return nil, err
	}
	link, err := f.Handle.LinkByName(attrs.Name)
	if err != nil {
		return nil, fmt.Errorf("find link: %w", err)
	}
	return link, nil
}

// address assigns the addresses of the container's end and brings it up.
func (p *port) address(ns netns.NsHandle, h *netlink.Handle, eth netlink.Link, routed bool, x *kernel.Report, what string) error {
	have, err := kernel.Dump(func() ([]netlink.Addr, error) { return h.AddrList(eth, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", p.name, err)
	}
	for _, want := range []netip.Prefix{p.overlay.Address, p.overlay.Address6} {
		there := slices.ContainsFunc(have, func(a netlink.Addr) bool {
			ip, ok := netip.AddrFromSlice(a.IP)
			return ok && ip.Unmap() == want.Addr()
		})
		if !want.IsValid() || there || !x.Add(kernel.KindLink, "%s: address %s is missing", what, want) {
			continue
		}
		flags := 0
		if want.Addr().Is6() {
			flags = unix.IFA_F_NODAD // the swarm allocates each address only once
			if routed {
				flags |= unix.IFA_F_NOPREFIXROUTE
			}
			if err := kernel.Within(ns, func() error { return kernel.Sysctl("net/ipv6/conf/"+p.name+"/disable_ipv6", "0") }); err != nil {
				return err
			}
		}
		if err := h.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(want), Flags: flags}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("add address to %s: %w", p.name, err)
		}
	}
	if eth.Attrs().Flags&net.FlagUp == 0 && x.Add(kernel.KindLink, "%s: %s is down", what, p.name) {
		if err := h.LinkSetUp(eth); err != nil {
			return fmt.Errorf("bring up %s: %w", p.name, err)
		}
	}
	return nil
}

// endpointID names a container's end in a network.
func endpointID(containerID, network string) string {
	sum := sha256.Sum256([]byte(containerID + "/" + network))
	return hex.EncodeToString(sum[:])
}

// endpoints returns a container's endpoint settings for the API.
func endpoints(l lease, containerID string) map[string]*network.EndpointSettings {
	if len(l.Overlays) == 0 {
		return nil
	}
	out := map[string]*network.EndpointSettings{}
	for _, o := range l.Overlays {
		mac := localnet.EndpointMAC(o)
		e := &network.EndpointSettings{
			IPAMConfig: &network.EndpointIPAMConfig{IPv4Address: o.Address.Addr()},
			NetworkID:  o.NetworkID, EndpointID: endpointID(containerID, o.NetworkID),
			IPAddress: o.Address.Addr(), IPPrefixLen: o.Address.Bits(), MacAddress: network.HardwareAddr(mac[:]),
			Aliases: o.Aliases, DNSNames: shownNames(containerID, l, o), GwPriority: o.GwPriority,
		}
		if o.Address6.IsValid() {
			e.IPAMConfig.IPv6Address = o.Address6.Addr()
			e.GlobalIPv6Address, e.GlobalIPv6PrefixLen = o.Address6.Addr(), o.Address6.Bits()
		}
		out[o.Name] = e
	}
	return out
}
