package mesh

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// someProcess describes the owner of a port whose process cannot be identified.
const someProcess = "a process of this node"

// listeners caches the sockets of the host during one pass over the ports, of which another process may have thousands.
type listeners struct {
	inodes map[meshPort]uint32 // nil until the sockets are listed
	err    error               // of listing them
	pids   map[string]string   // by the name of a socket in /proc; nil until the processes are listed
}

// holderOf returns the owner of a port that cannot be bound, or zero if nothing listens there: an outgoing connection
// from the port does not prevent publishing it.
func (m *Mesh) holderOf(p meshPort, others *listeners) portOwner {
	if id := m.reserved.Holder(p.protocol(), p[1]); id != "" {
		return portOwner{name: fmt.Sprintf("container %.12s", id)}
	}
	if others.inodes == nil {
		others.inodes = map[meshPort]uint32{}
		others.err = kernel.Within(m.host.NS, others.list)
	}
	inode, listens := others.inodes[p]
	switch {
	case others.err != nil: // the kernel does not support the query
		return portOwner{name: someProcess}
	case !listens:
		return portOwner{}
	case m.owners[p].inode == inode:
		return m.owners[p]
	}
	return portOwner{others.processOf(inode), inode}
}

// list reads the sockets of the calling thread's namespace.
func (l *listeners) list() error {
	const listening = 10 // TCP_LISTEN
	queries := map[uint16]func(uint8) ([]*netlink.Socket, error){
		unix.IPPROTO_TCP: netlink.SocketDiagTCP, unix.IPPROTO_UDP: netlink.SocketDiagUDP,
	}
	for protocol, query := range queries {
		for _, family := range []uint8{unix.AF_INET6, unix.AF_INET} {
			sockets, err := query(family)
			if err != nil {
				return err
			}
			for _, s := range sockets {
				if protocol == unix.IPPROTO_UDP || s.State == listening {
					l.inodes[meshPort{protocol, s.ID.SourcePort}] = s.INode
				}
			}
		}
	}
	return nil
}

// processOf names the process that has a socket.
func (l *listeners) processOf(inode uint32) string {
	if l.pids == nil {
		l.pids = map[string]string{}
		links, _ := filepath.Glob("/proc/[0-9]*/fd/*") // the pattern is valid
		for _, link := range links {
			if to, err := os.Readlink(link); err == nil && l.pids[to] == "" {
				l.pids[to] = strings.Split(link, "/")[2]
			}
		}
	}
	pid := l.pids[fmt.Sprintf("socket:[%d]", inode)]
	name, err := os.ReadFile(filepath.Join("/proc", pid, "comm"))
	if pid == "" || err != nil {
		return someProcess
	}
	return fmt.Sprintf("%s (process %s)", strings.TrimSpace(string(name)), pid)
}
