package dataplane

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"syscall"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// A macvlan or ipvlan network attaches its containers to the host's own network through a host interface, the parent.
// Addresses and DNS work as in any node-local network. Without a parent, a bridge connects only the containers.

const parentOption = "parent"

// hasParent reports whether a driver's networks use a parent interface.
func hasParent(driver string) bool { return driver == macvlanDriver || driver == ipvlanDriver }

// chooseParent reads the options of a new network behind an interface. Callers hold mu.
func (d *Dataplane) chooseParent(b *bridge, driver string) error {
	b.Driver, b.Parent = driver, b.Options[parentOption]
	choose := d.chooseMacvlan
	if driver == ipvlanDriver {
		choose = d.chooseIPvlan
	}
	if err := choose(b); err != nil {
		return err
	}
	switch b.Parent {
	case "":
		b.Internal = true
		return nil
	case "lo":
		return model.Errorf(model.Invalid, "loopback interface is not a valid %s parent link", driver)
	}
	for _, other := range d.bridges {
		if other.Parent == b.Parent && other.Driver != driver {
			return model.Errorf(model.Denied, "network %s: network %s with the driver %s has the parent interface %s, and the kernel allows one driver behind an interface",
				b.Name, other.Name, other.Driver, b.Parent)
		}
	}
	_, err := d.host.LinkByName(b.Parent)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		return model.Errorf(model.Invalid, "network %s: this machine has no interface %s, which is to be the parent: ip link lists those that it has", b.Name, b.Parent)
	}
	if err != nil {
		return fmt.Errorf("find parent interface %s: %w", b.Parent, err)
	}
	return nil
}

// behindParent returns the node-local network with the given id if it has a parent interface, else nil. Callers hold
// mu.
func (d *Dataplane) behindParent(id string) *bridge {
	if b := d.bridges[id]; b != nil && b.Parent != "" {
		return b
	}
	return nil
}

// ensurePort creates or repairs a container's link to one of its networks. Callers hold mu.
func (d *Dataplane) ensurePort(p *port, in *kernel.Space, n *skepv1.OverlayNetwork, x *kernel.Report) error {
	b := d.behindParent(p.overlay.NetworkID)
	if b == nil {
		return p.ensure(d.switchOf(n), in.NS, in.Handle, x)
	}
	what := fmt.Sprintf("container %.12s, network %s", p.id, b.Name)
	link, err := in.Find(p.name)
	if err != nil {
		return err
	}
	if link == nil {
		if !x.Add(kernel.KindLink, "%s: link is missing", what) {
			return nil
		}
		if err := d.addBehind(b, p, in); err != nil {
			return err
		}
		if link, err = in.Handle.LinkByName(p.name); err != nil {
			return fmt.Errorf("find %s: %w", p.name, err)
		}
		if err := setUpInterface(in.NS, b.Name, p.name, p.overlay.EndpointOptions); err != nil {
			return err
		}
	}
	if err := p.address(in.NS, in.Handle, link, false, x, what); err != nil {
		return err
	}
	if d.leavesBy(p.lease) != b {
		return nil // its default route uses another network, or it has none
	}
	for _, gateway := range b.gateways() {
		if err := ensureGateway(in, link, gateway, x, what); err != nil {
			return err
		}
	}
	return nil
}

// addBehind creates a container's interface on the parent. It is deleted with the container's namespace.
func (d *Dataplane) addBehind(b *bridge, p *port, in *kernel.Space) error {
	parent, err := d.host.LinkByName(b.Parent)
	if err != nil {
		return fmt.Errorf("find parent interface %s: %w", b.Parent, err)
	}
	// Kernels before 6.13 refuse a name that the machine has for an interface of its own, as eth0.
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex, attrs.Namespace = portName(p.id, p.overlay.NetworkID), parent.Attrs().Index, netlink.NsFd(int(in.NS))
	if mtu, err := strconv.Atoi(b.Options[model.MTUOption]); err == nil {
		attrs.MTU = mtu
	}
	add := d.addMacvlan
	if b.Driver == ipvlanDriver {
		add = d.addIPvlan
	}
	if err := add(b, p, attrs); err != nil && !errors.Is(err, syscall.EEXIST) { // it may have been made and not named
		return fmt.Errorf("make interface behind %s: %w", b.Parent, err)
	}
	link, err := in.Handle.LinkByName(attrs.Name)
	if err == nil {
		err = in.Handle.LinkSetName(link, p.name)
	}
	if err != nil {
		return fmt.Errorf("name interface behind %s: %w", b.Parent, err)
	}
	return nil
}

// gateways returns the gateways that the user configured for the network. An unspecified address means an on-link
// route through the interface, for modes in which the host does the routing.
func (b *bridge) gateways() []netip.Addr {
	var out []netip.Addr
	if b.routes() {
		out = append(out, netip.IPv4Unspecified())
		if b.IPv6 != nil {
			out = append(out, netip.IPv6Unspecified())
		}
		return out
	}
	if b.Gateway.IsValid() {
		out = append(out, b.Gateway)
	}
	if b.IPv6 != nil && b.IPv6.Gateway.IsValid() {
		out = append(out, b.IPv6.Gateway)
	}
	return out
}

// leavesBy returns the macvlan or ipvlan network that provides a container's default route, or nil if the local
// network does. All other networks use the local network for egress. Callers hold mu.
func (d *Dataplane) leavesBy(l lease) *bridge {
	var out *bridge
	most := math.MinInt
	if l.Addr.IsValid() {
		most = l.Local.GwPriority
		for _, o := range l.Overlays {
			if d.behindParent(o.NetworkID) == nil {
				most = max(most, o.GwPriority)
			}
		}
	}
	for _, o := range l.Overlays {
		if b := d.behindParent(o.NetworkID); b != nil && !b.Internal && len(b.gateways()) > 0 && o.GwPriority > most {
			out, most = b, o.GwPriority
		}
	}
	return out
}

// spare is the metric of fallback default routes, used once the container has left its preferred network.
const spare = 1000

// ensureGateway sets a container's default route through link and demotes other default routes to fallbacks.
func ensureGateway(in *kernel.Space, link netlink.Link, gateway netip.Addr, x *kernel.Report, what string) error {
	family, everywhere := netlink.FAMILY_V4, netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	if gateway.Is6() {
		family, everywhere = netlink.FAMILY_V6, netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	route := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: kernel.IPNet(everywhere), Scope: netlink.SCOPE_LINK}
	if !gateway.IsUnspecified() {
		route.Gw, route.Scope = gateway.AsSlice(), netlink.SCOPE_UNIVERSE
	}
	have, err := kernel.Dump(func() ([]netlink.Route, error) {
		return in.Handle.RouteListFiltered(family, &netlink.Route{Dst: nil}, netlink.RT_FILTER_DST)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	if slices.ContainsFunc(have, func(r netlink.Route) bool { return r.LinkIndex == route.LinkIndex }) ||
		!x.Add(kernel.KindLink, "%s: the route to gateway %s is missing", what, gateway) {
		return nil
	}
	for _, r := range have {
		if r.Priority >= spare {
			continue
		}
		other := r
		other.Priority = spare
		if err := in.Handle.RouteReplace(&other); err != nil {
			return fmt.Errorf("keep default route: %w", err)
		}
		if err := in.Handle.RouteDel(&r); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("change default route: %w", err)
		}
	}
	if err := in.Handle.RouteAdd(route); err != nil && !errors.Is(err, syscall.EEXIST) {
		return fmt.Errorf("route to gateway %s: %w", gateway, err)
	}
	return nil
}

// leadsOut reports whether a container has external connectivity. Callers hold mu.
func (d *Dataplane) leadsOut(l lease) bool {
	for _, o := range l.Overlays {
		if b := d.behindParent(o.NetworkID); b != nil && !b.Internal && len(b.gateways()) > 0 {
			return true
		}
	}
	return l.Addr.IsValid()
}

// showGateways adds the gateways of macvlan and ipvlan networks to a container's endpoint settings. Callers hold mu.
func (d *Dataplane) showGateways(l lease, shown map[string]*network.EndpointSettings) {
	for _, o := range l.Overlays {
		b := d.behindParent(o.NetworkID)
		if b != nil && b.Driver == ipvlanDriver {
			shown[o.Name].MacAddress = nil // all have the parent's
		}
		if b != nil && !b.Internal {
			shown[o.Name].Gateway = b.Gateway
			if b.IPv6 != nil {
				shown[o.Name].IPv6Gateway = b.IPv6.Gateway
			}
		}
	}
}
