package kernel

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
)

// BridgeName names the bridge of a segment.
func BridgeName(vni uint32) string { return fmt.Sprintf("br%d", vni) }

// DeviceName returns the name of a segment's VXLAN device. The two-letter prefix identifies its transport.
func DeviceName(letters string, vni uint32) string { return fmt.Sprintf("%s%d", letters, vni) }

// Switch is an open namespace whose bridges and VXLAN devices carry networks: one bridge and one
// device for each segment.
type Switch struct {
	*Space

	// Links of the segments that are there, by VNI.
	Links map[uint32]Segment
	// Routed is set if the namespace routes between containers' links instead of bridging them.
	Routed bool
	// sockets is a handle in the namespace where encapsulated packets are sent and received.
	sockets *netlink.Handle
	rt      *Socket    // opened when it is needed
	seen    *portsSeen // set while everything is compared
}

// BridgesOnly configures the calling thread's namespace for bridges. Frames of networks with overlapping addresses
// must not share a conntrack table, and the bridges themselves must send no traffic.
func BridgesOnly() error {
	return Sysctls(
		[2]string{"net/bridge/bridge-nf-call-iptables", "0"}, [2]string{"net/bridge/bridge-nf-call-ip6tables", "0"},
		[2]string{"net/bridge/bridge-nf-call-arptables", "0"}, [2]string{"net/ipv6/conf/default/disable_ipv6", "1"})
}

// socket returns the socket for requests of our own.
func (f *Switch) socket() (*Socket, error) {
	var err error
	if f.rt == nil {
		f.rt, err = openRTNL(f.NS)
	}
	return f.rt, err
}

// NewSwitch returns a switch in an open namespace. Its VXLAN devices send and receive in the
// namespace of sockets.
func NewSwitch(s *Space, sockets *netlink.Handle) *Switch {
	return &Switch{Space: s, Links: map[uint32]Segment{}, sockets: sockets}
}

// Close closes what is open; the namespace stays.
func (f *Switch) Close() {
	if f.rt != nil {
		_ = f.rt.Close()
	}
	f.Space.Close()
}

// EnsureSegments creates or repairs a bridge and a VXLAN device, modelled on want, for each segment of a network.
// The devices send and receive in the namespace of tunnel, unless that is nil.
func (f *Switch) EnsureSegments(n *skepv1.OverlayNetwork, letters string, want netlink.Vxlan, tunnel *Switch, x *Report) error {
	sockets := f.sockets
	if tunnel != nil {
		sockets = tunnel.Handle
	}
	var errs []error
	for _, g := range netplan.Segments(n) {
		what := fmt.Sprintf("network %s, VXLAN %d", n.GetName(), g.VNI)
		bridge, err := f.EnsureBridge(g.VNI, want.MTU, x, what)
		if err != nil || bridge == nil {
			errs = append(errs, err)
			continue
		}
		want.Name, want.VxlanId, want.Proxy = DeviceName(letters, g.VNI), int(g.VNI), true
		vxlan, err := f.ensureVXLAN(sockets, bridge, &want, x, what)
		if err != nil || vxlan == nil {
			errs = append(errs, err)
			continue
		}
		if HasIPv6Subnet(n) {
			errs = append(errs, f.ensureIPv6(want.Name, x, what))
		}
		f.Links[g.VNI] = Segment{Bridge: bridge.Attrs().Index, VXLAN: vxlan.Attrs().Index}
	}
	return errors.Join(errs...)
}

// Segments returns the links of a network's segments, zero where there are none.
func (f *Switch) Segments(n *skepv1.OverlayNetwork) []Segment {
	var out []Segment
	for _, g := range netplan.Segments(n) {
		out = append(out, f.Links[g.VNI])
	}
	return out
}

// Find returns a link, or nil.
func (s *Space) Find(name string) (netlink.Link, error) {
	link, err := s.Handle.LinkByName(name)
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		return nil, nil //nolint:nilnil // nil means not found
	}
	if err != nil {
		return nil, fmt.Errorf("find %s: %w", name, err)
	}
	return link, nil
}

// EnsureBridge creates or repairs a segment's bridge. It returns nil if the bridge is missing and x.Repair is not set.
func (f *Switch) EnsureBridge(vni uint32, mtu int, x *Report, what string) (netlink.Link, error) {
	name := BridgeName(vni)
	link, err := f.Find(name)
	if err != nil {
		return nil, err
	}
	if link == nil {
		if !x.Add(KindLink, "%s: bridge is missing", what) {
			return nil, nil //nolint:nilnil // repairs are disabled
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU = name, mtu
		// Without a fixed MAC address, a bridge adopts those of its ports and flushes its neighbours at each change.
		attrs.HardwareAddr = net.HardwareAddr{0x02, 0x53, 0x00, byte(vni >> 16), byte(vni >> 8), byte(vni)}
		off := false
		if err := f.Handle.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &off}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return nil, fmt.Errorf("make bridge %s: %w", name, err)
		}
		link, err = f.Handle.LinkByName(name)
		if err != nil {
			return nil, fmt.Errorf("find bridge %s: %w", name, err)
		}
	} else if link.Attrs().Flags&net.FlagUp == 0 && !x.Add(KindLink, "%s: bridge is down", what) {
		return link, nil
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := f.Handle.LinkSetUp(link); err != nil {
			return nil, fmt.Errorf("bring up bridge %s: %w", name, err)
		}
	}
	return link, EnsureMTU(f.Handle, link, mtu, x, what)
}

// HasIPv6Subnet reports whether a network has IPv6.
func HasIPv6Subnet(n *skepv1.OverlayNetwork) bool {
	return slices.ContainsFunc(n.GetSubnets(), func(s *skepv1.OverlaySubnet) bool { return strings.Contains(s.GetSubnet(), ":") })
}

// ensureIPv6 lets a VXLAN device have IPv6 neighbours, for which it answers, without an
// address of its own.
func (f *Switch) ensureIPv6(device string, x *Report, what string) error {
	if has, err := LinkHasIPv6(f.NS, device); err != nil || has || !x.Add(KindLink, "%s: device has no IPv6", what) {
		return err
	}
	if !HasIPv6() {
		return fmt.Errorf("%s has an IPv6 subnet, but the kernel of this node has no IPv6", what)
	}
	conf := "net/ipv6/conf/" + device + "/"
	return Within(f.NS, func() error {
		const noAddress = "1" // IN6_ADDR_GEN_MODE_NONE
		return errors.Join(Sysctl(conf+"addr_gen_mode", noAddress), Sysctl(conf+"accept_ra", "0"), Sysctl(conf+"disable_ipv6", "0"))
	})
}

func (f *Switch) ensureVXLAN(
	sockets *netlink.Handle, bridge netlink.Link, want *netlink.Vxlan, x *Report, what string,
) (netlink.Link, error) {
	link, err := f.Find(want.Name)
	if err != nil {
		return nil, err
	}
	have, _ := link.(*netlink.Vxlan)
	if link != nil && (have == nil || have.VxlanId != want.VxlanId || !have.SrcAddr.Equal(want.SrcAddr) || have.Port != want.Port ||
		have.Learning || !have.Proxy || have.MTU != want.MTU) {
		if !x.Add(KindLink, "%s: device has the wrong settings", what) {
			return nil, nil //nolint:nilnil // repairs are disabled
		}
		if err := f.Remove(link); err != nil {
			return nil, fmt.Errorf("remove %s: %w", want.Name, err)
		}
		link = nil
	} else if link == nil && !x.Add(KindLink, "%s: device is missing", what) {
		return nil, nil //nolint:nilnil // repairs are disabled
	}
	fresh := link == nil
	if fresh {
		// Made from the namespace that its socket stays in.
		made := *want
		made.Namespace, made.PortLow, made.PortHigh = netlink.NsFd(int(f.NS)), FirstSourcePort, LastSourcePort
		switch err := addVXLAN(sockets, &made); {
		case errors.Is(err, syscall.EEXIST), errors.Is(err, syscall.EADDRINUSE):
			// The kernel delivers packets to only one device for each port and VNI.
			return nil, fmt.Errorf("make %s: UDP port %d of this machine belongs to another program's overlay networks, "+
				"probably those of Docker's swarm mode: "+
				"stop that with `docker swarm leave`, or create this swarm with another --data-path-port: %w", want.Name, want.Port, err)
		case err != nil:
			return nil, fmt.Errorf("make %s to port %d: %w", want.Name, want.Port, err)
		}
		link, err = f.Handle.LinkByName(want.Name)
		if err != nil {
			return nil, fmt.Errorf("find %s: %w", want.Name, err)
		}
	}
	if link.Attrs().MasterIndex != bridge.Attrs().Index && (fresh || x.Add(KindLink, "%s: device is not in its bridge", what)) {
		if err := f.Handle.LinkSetMasterByIndex(link, bridge.Attrs().Index); err != nil {
			return nil, fmt.Errorf("put %s into its bridge: %w", want.Name, err)
		}
		fresh = true // as a port
	}
	if err := f.ensureVXLANPort(link.Attrs().Index, fresh, x, what); err != nil {
		return nil, err
	}
	if link.Attrs().Flags&net.FlagUp == 0 && (fresh || x.Add(KindLink, "%s: device is down", what)) {
		if err := f.Handle.LinkSetUp(link); err != nil {
			return nil, fmt.Errorf("bring up %s: %w", want.Name, err)
		}
	}
	return link, nil
}

// KeepOnly removes the segment links that are not in names. A network that gets another transport keeps
// its VNI, so the old one's devices must not remain in its bridge.
func (f *Switch) KeepOnly(names map[string]bool, x *Report) error {
	links, err := Dump(func() ([]netlink.Link, error) { return f.Handle.LinkList() })
	if err != nil {
		return fmt.Errorf("list links of the switch: %w", err)
	}
	var errs []error
	for _, l := range links {
		switch l.(type) {
		case *netlink.Bridge, *netlink.Vxlan:
		default:
			continue // a container's
		}
		name, index := l.Attrs().Name, l.Attrs().Index
		if names[name] || !x.Add(KindLink, "link %s of the switch serves no network", name) {
			continue
		}
		maps.DeleteFunc(f.Links, func(_ uint32, at Segment) bool { return at.Bridge == index || at.VXLAN == index })
		errs = append(errs, f.Remove(l))
	}
	return errors.Join(errs...)
}

// Source port range of encapsulated packets, excluding the last. Each inner connection uses one port, and the range is
// wide enough for links and queues that hash on ports. With the full range, the host's conntrack table would hold two
// entries per connection for half a minute.
const (
	FirstSourcePort = 49152
	LastSourcePort  = FirstSourcePort + 32
)
