package localnet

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

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// A macvlan or ipvlan network attaches its containers to the host's own network through a host interface, the parent.
// Addresses and DNS work as in any node-local network. Without a parent, a bridge connects only the containers.

const parentOption = "parent"

// usesParent reports whether a driver's networks use a parent interface.
func usesParent(driver string) bool { return driver == macvlanDriver || driver == ipvlanDriver }

// setParent validates the options of a new macvlan or ipvlan network, and records its parent.
func (ns *Networks) setParent(b *bridge, driver string) error {
	b.Driver, b.Parent = driver, b.Options[parentOption]
	check := ns.checkMacvlan
	if driver == ipvlanDriver {
		check = ns.checkIPvlan
	}
	if err := check(b); err != nil {
		return err
	}
	switch b.Parent {
	case "":
		b.Internal = true
		return nil
	case "lo":
		return model.Errorf(model.Invalid, "loopback interface is not a valid %s parent link", driver)
	}
	for _, other := range ns.bridges {
		if other.Parent == b.Parent && other.Driver != driver {
			return model.Errorf(model.Denied,
				"network %s: network %s with the driver %s has the parent interface %s, and the kernel allows one driver behind an interface",
				b.Name, other.Name, other.Driver, b.Parent)
		}
	}
	_, err := ns.cfg.Host.LinkByName(b.Parent)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		return model.Errorf(model.Invalid, "network %s: this host has no interface %s to use as the parent; list its interfaces with `ip link`",
			b.Name, b.Parent)
	}
	if err != nil {
		return fmt.Errorf("find parent interface %s: %w", b.Parent, err)
	}
	return nil
}

// withParent returns the node-local network with the given id if it has a parent interface, else nil.
func (ns *Networks) withParent(id string) *bridge {
	if b := ns.bridges[id]; b != nil && b.Parent != "" {
		return b
	}
	return nil
}

// HasParent reports whether id is that of a macvlan or ipvlan network with a parent interface.
func (ns *Networks) HasParent(id string) bool { return ns.withParent(id) != nil }

// AddInterface creates the interface name in a container's namespace, on the parent of the network that o refers to;
// HasParent must be true for it. tempName must be unused on the host. The interface is deleted with the namespace.
func (ns *Networks) AddInterface(in *kernel.Space, o runtime.OverlayRequest, tempName, name string) error {
	b := ns.bridges[o.NetworkID]
	parent, err := ns.cfg.Host.LinkByName(b.Parent)
	if err != nil {
		return fmt.Errorf("find parent interface %s: %w", b.Parent, err)
	}
	// Kernels before 6.13 reject a name that is in use on the host, such as eth0.
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.ParentIndex, attrs.Namespace = tempName, parent.Attrs().Index, netlink.NsFd(int(in.NS))
	if mtu, err := strconv.Atoi(b.Options[netspec.MTUOption]); err == nil {
		attrs.MTU = mtu
	}
	add := ns.addMacvlan
	if b.Driver == ipvlanDriver {
		add = ns.addIPvlan
	}
	if err := add(b, o, attrs); err != nil && !errors.Is(err, syscall.EEXIST) { // left by an attempt that failed to rename it
		return fmt.Errorf("create interface on %s: %w", b.Parent, err)
	}
	link, err := in.Handle.LinkByName(attrs.Name)
	if err == nil {
		err = in.Handle.LinkSetName(link, name)
	}
	if err != nil {
		return fmt.Errorf("rename interface on %s: %w", b.Parent, err)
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

// HasEgress reports whether a container has external connectivity.
func (ns *Networks) HasEgress(m Member) bool { return m.OnDefault || ns.defaultRouteNetwork(m) != nil }

// EnsureDefaultRoutes sets a container's default routes through link, its interface in the network with the given ID,
// if that network is the one to provide them. what names the link in the report.
func (ns *Networks) EnsureDefaultRoutes(in *kernel.Space, link netlink.Link, id string, m Member, x *kernel.Report, what string) error {
	b := ns.defaultRouteNetwork(m)
	if b == nil || b.ID != id {
		return nil
	}
	for _, gateway := range b.gateways() {
		if err := ensureGateway(in, link, gateway, x, what); err != nil {
			return err
		}
	}
	return nil
}

// defaultRouteNetwork returns the macvlan or ipvlan network that provides a container's default route, or nil if the local
// network does. All other networks use the local network for egress.
func (ns *Networks) defaultRouteNetwork(m Member) *bridge {
	var out *bridge
	highest := math.MinInt
	if m.OnDefault {
		highest = m.DefaultPriority
		for _, o := range m.Networks {
			if ns.withParent(o.NetworkID) == nil {
				highest = max(highest, o.GwPriority)
			}
		}
	}
	for _, o := range m.Networks {
		if b := ns.withParent(o.NetworkID); b != nil && !b.Internal && len(b.gateways()) > 0 && o.GwPriority > highest {
			out, highest = b, o.GwPriority
		}
	}
	return out
}

// fallbackMetric is the metric of fallback default routes, used once the container has left its preferred network.
const fallbackMetric = 1000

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
		if r.Priority >= fallbackMetric {
			continue
		}
		other := r
		other.Priority = fallbackMetric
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

// ShowGateways adds the gateways of macvlan and ipvlan networks to a container's endpoint settings.
func (ns *Networks) ShowGateways(overlays []runtime.OverlayRequest, shown map[string]*network.EndpointSettings) {
	for _, o := range overlays {
		b := ns.withParent(o.NetworkID)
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
