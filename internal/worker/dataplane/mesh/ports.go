package mesh

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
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
	return map[uint16]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp", unix.IPPROTO_SCTP: "sctp"}[p[0]]
}

// holding is what holds one published port.
type holding struct {
	addrs   []netip.Addr // nil for all
	sockets []*local.Reservation
}

// bindAll holds a port at all addresses.
func (m *Mesh) bindAll(p meshPort) (held []*local.Reservation, err error) {
	err = kernel.Within(m.host.NS, func() error {
		r, err := local.BindPort(runtime.PortBinding{Protocol: p.protocol(), HostPort: p[1]})
		if err != nil {
			return err
		}
		held = append(held, r)
		if m.plan.State.Node().GetIngressAddr6() == "" {
			return nil
		}
		if r, err = local.BindPortIPv6(runtime.PortBinding{Protocol: p.protocol(), HostPort: p[1], HostIP: netip.IPv6Unspecified()}); err == nil {
			held = append(held, r)
		}
		return err
	})
	if err == nil && len(held) == 1 { // otherwise the kernel forwards IPv6 traffic
		held[0].Six = m.reserved.ServeLocalhost(p.protocol(), p[1])
	}
	return held, err
}

// holdPort holds a published port and reports whether this node may publish it.
func (m *Mesh) holdPort(want netplan.Published) bool {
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
		held, err = m.bindAll(p)
	} else {
		held, err = m.bindAddrs(p, want.Addrs)
	}
	if err == nil {
		m.held[p] = holding{want.Addrs, held}
		m.setTaken(p, portOwner{})
		return true
	}
	for _, r := range held {
		r.Close()
	}
	var by portOwner
	if model.KindOf(err) == model.Conflict { // if the kernel cannot bind the port, no process can listen on it either
		by = m.holderOf(p)
	}
	m.setTaken(p, by)
	return by.name == ""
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
		if m.avoided[p] = true; m.held[p].sockets != nil {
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
	for _, p := range ports {
		wanted[meshPortOf(p)] = true
		if m.holdPort(p) {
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

// holderOf returns the owner of a port that cannot be bound, or zero if nothing listens there: an outgoing connection
// from the port does not prevent publishing it.
func (m *Mesh) holderOf(p meshPort) portOwner {
	if id := m.reserved.Holder(p.protocol(), p[1]); id != "" {
		return portOwner{name: fmt.Sprintf("container %.12s", id)}
	}
	var sockets []*netlink.Socket
	err := kernel.Within(m.host.NS, func() error {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			list := netlink.SocketDiagTCP
			if p[0] == unix.IPPROTO_UDP {
				list = netlink.SocketDiagUDP
			}
			some, err := list(family)
			if err != nil {
				return err
			}
			sockets = append(sockets, some...)
		}
		return nil
	})
	if err != nil { // the kernel does not support the query
		return portOwner{name: someProcess}
	}
	const listening = 10 // TCP_LISTEN
	for _, s := range sockets {
		if s.ID.SourcePort == p[1] && (p[0] == unix.IPPROTO_UDP || s.State == listening) {
			if had := m.owners[p]; had.inode == s.INode {
				return had
			}
			return portOwner{processOf(s.INode), s.INode}
		}
	}
	return portOwner{}
}

// someProcess describes the owner of a port whose process cannot be identified.
const someProcess = "a process of this node"

// processOf names the process that has a socket.
func processOf(inode uint32) string {
	socket := "socket:[" + strconv.FormatUint(uint64(inode), 10) + "]"
	links, err := filepath.Glob("/proc/[0-9]*/fd/*")
	if err != nil {
		return someProcess
	}
	for _, link := range links {
		if to, err := os.Readlink(link); err != nil || to != socket {
			continue
		}
		pid := strings.Split(link, "/")[2]
		name, err := os.ReadFile(filepath.Join("/proc", pid, "comm"))
		if err != nil {
			break
		}
		return fmt.Sprintf("%s (process %s)", strings.TrimSpace(string(name)), pid)
	}
	return someProcess
}
