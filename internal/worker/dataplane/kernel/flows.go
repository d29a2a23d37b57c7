package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

func inState(f *netlink.ConntrackFlow, state uint8) bool {
	tcp, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP)
	return ok && tcp.State == state
}

// open reports whether a flow is a TCP connection on which a client may still be waiting. The kernel tracks closed ones
// for two minutes, during which the client may reuse the port for a new connection, which must not be reset.
func open(f *netlink.ConntrackFlow) bool {
	return f.Forward.Protocol == unix.IPPROTO_TCP && !inState(f, nl.TCP_CONNTRACK_TIME_WAIT) && !inState(f, nl.TCP_CONNTRACK_CLOSE)
}

// FlowsOf returns the connections of the calling thread's namespace that match.
func FlowsOf(f netlink.InetFamily, match netlink.CustomConntrackFilter) ([]*netlink.ConntrackFlow, error) {
	flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, f)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	return slices.DeleteFunc(flows, func(f *netlink.ConntrackFlow) bool { return !match.MatchConntrackFlow(f) }), nil
}

// toNode matches UDP flows to this node's ports that are delivered to the node itself, without translation.
type toNode struct {
	ports map[uint16]bool
	own   map[netip.Addr]bool // the node's addresses
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (u toNode) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	to, ok := netip.AddrFromSlice(f.Forward.DstIP)
	return ok && f.Forward.Protocol == unix.IPPROTO_UDP && u.ports[f.Forward.DstPort] && (u.own[to.Unmap()] || to.IsLoopback()) &&
		f.Reverse.SrcIP.Equal(f.Forward.DstIP)
}

// ForgetFlowsToNewPorts deletes the conntrack entries of UDP flows to newly published ports. Otherwise a client that
// keeps sending from the same port would never reach the new target.
func ForgetFlowsToNewPorts(ns netns.NsHandle, ports map[uint16]bool) error {
	if len(ports) == 0 {
		return nil
	}
	u := toNode{ports, map[netip.Addr]bool{}}
	err := Within(ns, func() error {
		addrs, err := Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
		if err != nil {
			return fmt.Errorf("list addresses: %w", err)
		}
		for _, a := range addrs {
			if ip, ok := netip.AddrFromSlice(a.IP); ok {
				u.own[ip.Unmap()] = true
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return ForgetFlows(ns, u)
}

// toTarget matches UDP flows to this node's ports that are translated to the mesh or to a container.
type toTarget struct {
	ports map[uint16]bool
	to    []netip.Addr
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (l toTarget) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	to, ok := netip.AddrFromSlice(f.Reverse.SrcIP)
	return ok && f.Forward.Protocol == unix.IPPROTO_UDP && l.ports[f.Forward.DstPort] && slices.Contains(l.to, to.Unmap())
}

// ForgetFlowsToRemovedPorts deletes the conntrack entries of UDP flows to ports that are no longer published.
func ForgetFlowsToRemovedPorts(ns netns.NsHandle, ports map[uint16]bool, to []netip.Addr) error {
	if len(ports) == 0 {
		return nil
	}
	return ForgetFlows(ns, toTarget{ports, to})
}

// TranslatedTo matches flows that were translated to an address of a network.
type TranslatedTo netip.Prefix

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (p TranslatedTo) MatchConntrackFlow(f *netlink.ConntrackFlow) bool {
	to, ok := netip.AddrFromSlice(f.Reverse.SrcIP)
	return ok && netip.Prefix(p).Contains(to.Unmap()) && !f.Reverse.SrcIP.Equal(f.Forward.DstIP)
}

// ForgetFlows deletes the matching conntrack entries of a namespace.
func ForgetFlows(ns netns.NsHandle, match netlink.CustomConntrackFilter) error {
	return Within(ns, func() error {
		var errs []error
		for _, f := range []netlink.InetFamily{unix.AF_INET, unix.AF_INET6} {
			if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, f, match); err != nil &&
				!errors.Is(err, netlink.ErrDumpInterrupted) {
				errs = append(errs, fmt.Errorf("delete conntrack entries: %w", err))
			}
		}
		return errors.Join(errs...)
	})
}

// EndConnections terminates the matching connections of the calling thread's namespace, whether it is their client or
// their server, and returns their number.
func EndConnections(own netip.Addr, match netlink.CustomConntrackFilter) (int, error) {
	family := netlink.InetFamily(unix.AF_INET)
	if own.Is6() {
		family = unix.AF_INET6
	}
	flows, err := FlowsOf(family, match)
	if err != nil || len(flows) == 0 {
		return 0, err
	}
	if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, match); err != nil &&
		!errors.Is(err, netlink.ErrDumpInterrupted) {
		return len(flows), fmt.Errorf("terminate connections: %w", err)
	}
	for _, f := range flows {
		if !open(f) {
			continue
		}
		resetConnection(tupleOf(f.Forward)) // one of the two ends is in this namespace
		resetConnection(tupleOf(f.Reverse))
	}
	return len(flows), nil
}

func tupleOf(t netlink.IPTuple) tuple {
	from, _ := netip.AddrFromSlice(t.SrcIP)
	to, _ := netip.AddrFromSlice(t.DstIP)
	return tuple{netip.AddrPortFrom(from.Unmap(), t.SrcPort), netip.AddrPortFrom(to.Unmap(), t.DstPort)}
}
