package kernel

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Layout of inet_diag_req_v2 and inet_diag_msg, see sock_diag(7).
const (
	diagRequestSize   = 56
	diagRequestStates = 4
	diagRequestCookie = 48
	diagReplySize     = 72
	diagReplyState    = 1
	diagReplyPort     = 4
	diagReplyCookie   = 44
	diagReplyUnread   = 56
	diagReplyUnacked  = 60
	diagCookieSize    = 8
)

// States of a TCP socket.
const (
	tcpFinWait1  = 4
	tcpTimeWait  = 6
	tcpCloseWait = 8
	tcpLastAck   = 9
	tcpListen    = 10
	tcpClosing   = 11
)

// ResetSockets resets the sockets of a namespace that are the remaining end of flows from or to removed addresses.
func ResetSockets(ns netns.NsHandle, flows []Flow, gone map[netip.Addr]bool) error {
	if len(flows) == 0 {
		return nil
	}
	return Within(ns, func() error {
		for _, f := range flows {
			if gone[f.Server()] {
				resetConnection(f.request)
			} else {
				resetConnection(f.reply)
			}
		}
		return nil
	})
}

// resetConnection destroys the TCP socket of the calling thread's namespace whose local end is the source of a
// tuple and whose peer is its destination, if it still waits for that peer.
//
// The kernel finds a socket the way it does for an incoming packet: if no connection matches, it returns the listener
// on that port. So the socket is looked up first. The second request has the socket's cookie, and fails if the
// connection has closed in between.
//
// Errors are ignored: most of these sockets are closed already, and a kernel that cannot destroy sockets leaves them
// to their timeouts.
func resetConnection(end tuple) {
	query := diagRequest(end)
	lookup := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, 0)
	lookup.AddRawData(query)
	replies, err := lookup.Execute(unix.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY)
	if err != nil || len(replies) != 1 {
		return
	}
	found := replies[0]
	if len(found) < diagReplySize || !awaitsPeer(found) {
		return
	}
	copy(query[diagRequestCookie:], found[diagReplyCookie:diagReplyCookie+diagCookieSize])
	destroy := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	destroy.AddRawData(query)
	_, _ = destroy.Execute(unix.NETLINK_INET_DIAG, 0)
}

// awaitsPeer reports whether the owner of a socket may block on a peer that is gone. If the peer has closed the
// connection, the owner reads the rest and then the end of file, and a reset would turn that into an error.
func awaitsPeer(socket []byte) bool {
	switch socket[diagReplyState] {
	case tcpListen, tcpTimeWait, tcpLastAck, tcpClosing:
		return false
	case tcpCloseWait:
		return queued(socket, diagReplyUnread) == 0 && queued(socket, diagReplyUnacked) > 0
	}
	return true
}

// queued returns the bytes of data in one queue of a socket that has seen a FIN, which counts as a byte.
func queued(socket []byte, queue int) uint32 {
	return max(binary.NativeEndian.Uint32(socket[queue:]), 1) - 1
}

// diagRequest encodes a request for the TCP socket with these addresses, in any state and with any cookie.
func diagRequest(end tuple) []byte {
	b := make([]byte, diagRequestSize)
	b[0], b[1] = byte(familyOf(end.from.Addr())), unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(b[diagRequestStates:], ^uint32(0))
	binary.BigEndian.PutUint16(b[8:], end.from.Port())
	binary.BigEndian.PutUint16(b[10:], end.to.Port())
	copy(b[12:28], end.from.Addr().AsSlice())
	copy(b[28:44], end.to.Addr().AsSlice())
	binary.NativeEndian.PutUint64(b[diagRequestCookie:], ^uint64(0))
	return b
}

func familyOf(a netip.Addr) int {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// Undelivered is what the closed TCP sockets of a namespace have sent, and their peers have not acknowledged.
type Undelivered struct {
	// Requests and Responses are set for data on connections that the namespace has opened and accepted.
	Requests, Responses bool
	// FIN is set for the end of any connection.
	FIN bool
}

// UndeliveredIn returns what is undelivered in a namespace. It recognizes a client by its port, in the default range.
func UndeliveredIn(ns netns.NsHandle) (found Undelivered, err error) {
	const firstEphemeral = 32768
	r, err := OpenSocket(ns, unix.NETLINK_INET_DIAG)
	if err != nil {
		return found, err
	}
	defer r.Close() //nolint:errcheck // all replies were read
	note := func(_ uint16, socket []byte) {
		switch {
		case len(socket) < diagReplySize:
		case queued(socket, diagReplyUnacked) == 0:
			found.FIN = true
		case binary.BigEndian.Uint16(socket[diagReplyPort:]) >= firstEphemeral:
			found.Requests = true
		default:
			found.Responses = true
		}
	}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		request := make([]byte, diagRequestSize)
		request[0], request[1] = family, unix.IPPROTO_TCP
		binary.NativeEndian.PutUint32(request[diagRequestStates:], 1<<tcpFinWait1|1<<tcpClosing|1<<tcpLastAck)
		if err := r.Dump(nl.SOCK_DIAG_BY_FAMILY, request, note); err != nil && !errors.Is(err, unix.ENOENT) { // a kernel without IPv6
			return found, fmt.Errorf("list sockets: %w", err)
		}
	}
	return found, nil
}

// ResetClients resets the clients, on any host, of flows that a namespace has forwarded to removed servers, and whose
// entries are deleted. It spares those whose server has closed the connection, because they may still be reading.
//
// A client accepts a reset only with the right sequence number, which conntrack does not report. But it answers a
// stray SYN with an acknowledgement (RFC 5961, section 4), and conntrack on the way lets a SYN-ACK pass. That
// acknowledgement reaches another backend, or a closed port, which sends the reset.
func ResetClients(ns netns.NsHandle, flows []Flow) error {
	flows = slices.DeleteFunc(slices.Clone(flows), func(f Flow) bool {
		return f.serverClosed || f.state < nl.TCP_CONNTRACK_ESTABLISHED // a client that is connecting repeats its SYN
	})
	if len(flows) == 0 {
		return nil
	}
	return Within(ns, func() error {
		var first error
		for _, f := range flows {
			first = cmp.Or(first, sendSYNACK(tuple{f.request.to, f.request.from}))
		}
		return first
	})
}

// sendSYNACK sends a SYN-ACK from an address of the calling thread's namespace.
func sendSYNACK(t tuple) error {
	from, to := t.from.Addr(), t.to.Addr()
	fd, err := unix.Socket(familyOf(from), unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_TCP)
	if err != nil {
		return fmt.Errorf("reset client %s: %w", t.to, err)
	}
	defer unix.Close(fd) //nolint:errcheck // the segment is sent
	const headerSize, synAck = 20, 0x12
	segment := make([]byte, headerSize)
	binary.BigEndian.PutUint16(segment, t.from.Port())
	binary.BigEndian.PutUint16(segment[2:], t.to.Port())
	segment[12], segment[13] = headerSize/4<<4, synAck
	pseudoHeader := slices.Concat(from.AsSlice(), to.AsSlice(), []byte{0, unix.IPPROTO_TCP, 0, headerSize})
	binary.BigEndian.PutUint16(segment[16:], checksum(append(pseudoHeader, segment...)))
	err = unix.Bind(fd, sockaddr(from))
	if err == nil {
		err = unix.Sendto(fd, segment, 0, sockaddr(to))
	}
	if err != nil {
		return fmt.Errorf("reset client %s: %w", t.to, err)
	}
	return nil
}

func sockaddr(a netip.Addr) unix.Sockaddr {
	if a.Is4() {
		return &unix.SockaddrInet4{Addr: a.As4()}
	}
	return &unix.SockaddrInet6{Addr: a.As16()}
}

// checksum returns the Internet checksum (RFC 1071) of an even number of bytes.
func checksum(data []byte) uint16 {
	var sum uint32
	for pair := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(pair))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
