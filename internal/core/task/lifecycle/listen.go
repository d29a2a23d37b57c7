package lifecycle

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/portrange"
)

// ListenWait is the maximum time after its start that a task without a health check is kept from receiving traffic
// because it is not listening yet. Most servers listen within a second, and slower ones can define a health check.
// Images expose more ports than they serve, so a task that never listens where expected must not appear to hang.
const ListenWait = 5 * time.Second

// RouteWait is how long after its start a task may take to listen at the ports of its HTTPS routes, unless the start
// period of its health check is longer. ListenWait does not apply to these ports: the router needs every one of them.
const RouteWait = 10 * time.Minute

// Port is a container port with its IP protocol number.
type Port struct {
	Protocol uint8
	Number   uint16
}

// Socket is a listening socket or, for datagrams, one that is bound and not connected. An unspecified address matches
// all addresses.
type Socket struct {
	Protocol uint8
	Addr     netip.AddrPort
	Only6    bool // it does not accept IPv4
}

// The IP protocols whose sockets show whether a task is listening.
const (
	tcp = 6
	udp = 17
)

// Listeners is the set of ports that a task must listen on before traffic is routed to it. The zero value expects
// nothing.
type Listeners struct {
	ports []Port
	all   bool // all ports are required, not just one of them
	six   bool // the task is also reachable over IPv6
}

// Expected returns where a task is expected to listen: on the target of every port that its service publishes and on
// the ports of its HTTPS routes, or else on at least one of the ports that its image exposes. A job is not expected to
// listen, and no task on the ports of a large range.
func Expected(task *api.Task, exposed []Port, routed ...uint32) Listeners {
	if task.GetJobIteration() != nil {
		return Listeners{}
	}
	var published []Port
	for _, port := range routed {
		published = append(published, Port{tcp, uint16(port)})
	}
	hasPool := false
	for _, r := range portrange.Of(task.GetEndpoint().GetSpec().GetPorts(), nil) {
		protocol, watched := map[api.PortConfig_Protocol]uint8{api.PortConfig_TCP: tcp, api.PortConfig_UDP: udp}[r.First.GetProtocol()]
		switch {
		case r.Size >= portrange.Large:
			hasPool = true
		case watched:
			for i := range r.Size {
				published = append(published, Port{protocol, uint16(r.First.GetTargetPort() + i)})
			}
		}
	}
	if len(published) > 0 || hasPool {
		return Listeners{published, true, reached6(task)}
	}
	return Listeners{
		slices.DeleteFunc(slices.Clone(exposed), func(p Port) bool { return p.Protocol != tcp && p.Protocol != udp }), false, reached6(task),
	}
}

// reached6 reports whether a task has an IPv6 address in one of its networks.
func reached6(task *api.Task) bool {
	return slices.ContainsFunc(task.GetNetworks(), func(n *api.NetworkAttachment) bool {
		return slices.ContainsFunc(n.GetAddresses(), func(text string) bool {
			p, err := netip.ParsePrefix(text)
			return err == nil && p.Addr().Is6()
		})
	})
}

// TCP returns the part of the expectation that concerns TCP.
func (l Listeners) TCP() Listeners {
	l.ports = slices.DeleteFunc(slices.Clone(l.ports), func(p Port) bool { return p.Protocol != tcp })
	return l
}

// None reports whether nothing is expected.
func (l Listeners) None() bool { return len(l.ports) == 0 }

// Met reports whether a task's sockets meet the expectation. Loopback sockets do not count, because other tasks cannot
// reach them. Neither do IPv6-only sockets if the task has no IPv6 address.
func (l Listeners) Met(sockets []Socket) bool {
	listens := func(p Port) bool {
		return slices.ContainsFunc(sockets, func(s Socket) bool {
			return s.Protocol == p.Protocol && s.Addr.Port() == p.Number && !s.Addr.Addr().Unmap().IsLoopback() && (l.six || !s.Only6)
		})
	}
	if l.all {
		return !slices.ContainsFunc(l.ports, func(p Port) bool { return !listens(p) })
	}
	return l.None() || slices.ContainsFunc(l.ports, listens)
}

// LoopbackWait is how long a server at a port that is not expected may count as a temporary one.
const LoopbackWait = time.Minute

// Initializing reports whether the server that has passed a probe at a TCP port for some time is a temporary one, as a
// database runs while it creates its users. The task then listens only on loopback. So does a program that serves no other
// task: at a port that is not expected, an HTTP probe therefore counts at once, and a TCP probe after LoopbackWait.
func (l Listeners) Initializing(port uint16, isHTTP bool, passedFor time.Duration, sockets []Socket) bool {
	isReachable := func(s Socket) bool { return s.Protocol == tcp && !s.Addr.Addr().Unmap().IsLoopback() }
	if slices.ContainsFunc(sockets, isReachable) {
		return false
	}
	return slices.Contains(l.ports, Port{tcp, port}) || !isHTTP && passedFor < LoopbackWait
}

// OnlyTCP returns the TCP port among ports if there is exactly one, and otherwise zero.
func OnlyTCP(ports []Port) uint32 {
	ports = slices.DeleteFunc(slices.Clone(ports), func(p Port) bool { return p.Protocol != tcp })
	if len(ports) != 1 {
		return 0
	}
	return uint32(ports[0].Number)
}

// NotListening returns the first of the routed TCP ports at which a task accepts no connections, and what it listens at
// instead. It returns "" if there is no such port.
func NotListening(routed []uint32, sockets []Socket) string {
	for _, port := range routed {
		if (Listeners{ports: []Port{{tcp, uint16(port)}}}).Met(sockets) {
			continue
		}
		var others []string
		for _, s := range sockets {
			switch a := s.Addr.Addr().Unmap(); {
			case s.Protocol != tcp || a == netip.AddrFrom4([4]byte{127, 0, 0, 11}): // the node's DNS resolver
			case a.IsUnspecified() && !s.Only6:
				others = append(others, fmt.Sprint("port ", s.Addr.Port()))
			default:
				others = append(others, s.Addr.String())
			}
		}
		if slices.Sort(others); len(others) == 0 {
			return fmt.Sprintf("port %d, or at any other", port)
		}
		others = slices.Compact(others)
		return fmt.Sprintf("port %d, only at %s", port, strings.Join(others[:min(len(others), 5)], ", "))
	}
	return ""
}
