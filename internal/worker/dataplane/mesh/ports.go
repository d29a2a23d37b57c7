package mesh

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// A published port is reserved on every node, so that no local process can bind it and then receive no traffic. A
// process that already listens there keeps the port: until it exits, the port is not published on that node, and the
// process is reported by name.

// meshPort names a published port: protocol and number.
type meshPort [2]uint16

func meshPortOf(p netplan.Published) meshPort { return meshPort{uint16(p.Protocol), p.Published} }

func (p meshPort) String() string {
	return fmt.Sprintf("%d/%s", p[1], p.protocol())
}

func (p meshPort) protocol() string {
	switch p[0] {
	case unix.IPPROTO_TCP:
		return "tcp"
	case unix.IPPROTO_UDP:
		return "udp"
	case unix.IPPROTO_SCTP:
		return "sctp"
	}
	return ""
}

// inLargeRange reports whether a port is one of so many that it is not proxied at ::1, which costs a socket.
func inLargeRange(p netplan.Published) bool { return int(p.Last-p.First)+1 >= portrange.Large }

// holding is what holds one published port.
type holding struct {
	addrs   []netip.Addr // nil for all
	sockets []*local.Reservation
}

// bindAll holds a port at all addresses.
func (m *Mesh) bindAll(want netplan.Published) ([]*local.Reservation, error) {
	var r *local.Reservation
	err := kernel.Within(m.host.NS, func() (err error) {
		r, err = local.BindPort(runtime.PortBinding{Protocol: meshPortOf(want).protocol(), HostPort: want.Published})
		return err
	})
	if err != nil {
		return nil, err
	}
	r.NoProxy = inLargeRange(want)
	m.reserved.ClaimIPv6(r)
	return []*local.Reservation{r}, nil
}

// holdPort holds a published port and reports whether this node may publish it.
func (m *Mesh) holdPort(want netplan.Published, others *listeners) bool {
	p := meshPortOf(want)
	if m.avoided[p] {
		m.setTaken(p, portOwner{name: "the swarm itself"})
		return false
	}
	had, holds := m.held[p]
	if holds && slices.Equal(had.addrs, want.Addrs) || p.protocol() == "" {
		return true
	}
	if holds {
		m.freePort(p)
		m.moved = true
	}
	var held []*local.Reservation
	var err error
	if want.Addrs == nil {
		held, err = m.bindAll(want)
	} else {
		held, err = m.bindAddrs(p, want.Addrs)
	}
	if err == nil {
		m.held[p] = holding{want.Addrs, m.afford(want, held)}
		m.setTaken(p, portOwner{})
		return true
	}
	for _, r := range held {
		r.Close()
	}
	var by portOwner
	if model.KindOf(err) == model.Conflict { // if the kernel cannot bind the port, no process can listen on it either
		by = m.holderOf(p, others)
	}
	m.setTaken(p, by)
	return by.name == ""
}

// afford returns the sockets that hold a port, or closes them if the port is in a large range and the mesh has used half
// of the process's file descriptors. The port is then published without being reserved.
func (m *Mesh) afford(want netplan.Published, sockets []*local.Reservation) []*local.Reservation {
	var limit unix.Rlimit
	optional := inLargeRange(want) && !slices.ContainsFunc(sockets, func(r *local.Reservation) bool { return r.Six != nil })
	if optional && unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) == nil && uint64(m.sockets) >= limit.Cur/2 {
		for _, r := range sockets {
			r.Close()
		}
		return nil
	}
	m.sockets += len(sockets)
	return sockets
}

// hold holds and releases the ports of a change. It returns those of them that were and that will be published here.
func (m *Mesh) hold(changes []netplan.Published) (before, after []netplan.Published) {
	var others listeners
	for _, p := range changes {
		was, known := m.ports[meshPortOf(p)]
		if known {
			before = append(before, was)
		}
		if p.Gone {
			m.freePort(meshPortOf(p))
		} else if known || m.holdPort(p, &others) {
			after = append(after, p)
		}
	}
	return before, after
}

// portOwner is the owner of a conflicting port: a name, and the inode of its socket if it has one.
type portOwner struct {
	name  string
	inode uint32
}

// setTaken records the owner of a conflicting port, zero for none, and logs changes.
func (m *Mesh) setTaken(p meshPort, by portOwner) {
	switch had := m.owners[p]; {
	case by.name == "" && had.name != "":
		delete(m.owners, p)
		m.moved = true
		m.log.Info("port is published on this node now", slog.String("port", p.String()))
	case by.name != "" && had.name == "":
		m.moved = true
		m.log.Warn("port is not published on this node: another process is listening on it; stop that process, or publish another port",
			slog.String("port", p.String()), slog.String("listener", by.name))
		m.owners[p] = by
	case by.name != "":
		m.owners[p] = by
	}
	m.taken(len(m.owners))
}

// freePort releases a port that is no longer published.
func (m *Mesh) freePort(p meshPort) {
	for _, r := range m.held[p].sockets {
		r.Close()
	}
	m.sockets -= len(m.held[p].sockets)
	delete(m.held, p)
	delete(m.owners, p)
	m.taken(len(m.owners))
}

// Avoid releases ports that the swarm's own traffic needs. From the next Ensure on they are not published, until a
// call omits them.
func (m *Mesh) Avoid(ports []runtime.PortBinding) {
	m.avoided = map[meshPort]bool{}
	for _, b := range ports {
		p := meshPort{unix.IPPROTO_UDP, b.HostPort}
		if b.Protocol == "tcp" {
			p[0] = unix.IPPROTO_TCP
		}
		m.avoided[p] = true
		if m.held[p].sockets != nil {
			m.freePort(p)
		}
	}
}

// ReleaseTCP closes the sockets that hold a published TCP port, and reports whether there were any. The next Ensure
// holds the port again, or stops publishing it if a process listens there by then.
func (m *Mesh) ReleaseTCP(port uint16) bool {
	p := meshPort{unix.IPPROTO_TCP, port}
	if m.held[p].sockets == nil {
		return false
	}
	m.freePort(p)
	return true
}

// open returns the published ports that this node can serve, and releases those that are no longer published.
func (m *Mesh) open(ports []netplan.Published) []netplan.Published {
	wanted := map[meshPort]bool{}
	var out []netplan.Published
	var others listeners
	for _, p := range ports {
		wanted[meshPortOf(p)] = true
		if m.holdPort(p, &others) {
			out = append(out, p)
		}
	}
	for _, p := range slices.Concat(slices.Collect(maps.Keys(m.held)), slices.Collect(maps.Keys(m.owners))) {
		if !wanted[p] {
			m.freePort(p)
		}
	}
	return out
}

// sortedTaken returns the ports that are in use by others, sorted by number.
func (m *Mesh) sortedTaken() []meshPort {
	return slices.SortedFunc(maps.Keys(m.owners), func(a, b meshPort) int { return cmp.Or(cmp.Compare(a[1], b[1]), cmp.Compare(a[0], b[0])) })
}

// Taken describes each published port that is in use by others on this node, with its owner, sorted by number.
func (m *Mesh) Taken() []string {
	var out []string
	for _, p := range m.sortedTaken() {
		out = append(out, fmt.Sprintf("%s has %s", m.owners[p].name, p))
	}
	return out
}

// reportTaken adds the ports that could not be published to the report.
func (m *Mesh) reportTaken(x *kernel.Report) {
	for _, p := range m.sortedTaken() {
		x.AddUnrepairable(kernel.KindRules, "routing mesh: port %s is not published here: %s listens there", p, m.owners[p].name)
	}
}
