package kernel

import (
	"encoding/binary"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Layout of inet_diag_req_v2 and inet_diag_msg, see sock_diag(7).
const (
	diagRequestSize   = 56
	diagRequestCookie = 48
	diagReplyState    = 1
	diagReplyCookie   = 44
	diagCookieSize    = 8

	tcpListen = 10
)

// resetConnection destroys the TCP socket of the calling thread's namespace whose local end is the source of a
// tuple and whose peer is its destination.
//
// The kernel finds a socket the way it does for an incoming packet: if no connection matches, it returns the listener
// on that port. So the socket is looked up first, and destroyed only if it is not a listener. The second request has
// the socket's cookie, and fails if the connection has closed in between.
//
// Errors are ignored: most of these sockets are closed already, and a kernel that cannot destroy sockets leaves them
// to their timeouts.
func resetConnection(end netlink.IPTuple) {
	query := diagRequest(end)
	lookup := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, 0)
	lookup.AddRawData(query)
	replies, err := lookup.Execute(unix.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY)
	if err != nil || len(replies) != 1 {
		return
	}
	found := replies[0]
	if len(found) < diagReplyCookie+diagCookieSize || found[diagReplyState] == tcpListen {
		return
	}
	copy(query[diagRequestCookie:], found[diagReplyCookie:diagReplyCookie+diagCookieSize])
	destroy := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	destroy.AddRawData(query)
	_, _ = destroy.Execute(unix.NETLINK_INET_DIAG, 0)
}

// diagRequest encodes a request for the TCP socket with these addresses, in any state and with any cookie.
func diagRequest(end netlink.IPTuple) []byte {
	b := make([]byte, diagRequestSize)
	family, local, peer := byte(unix.AF_INET), end.SrcIP.To4(), end.DstIP.To4()
	if local == nil || peer == nil {
		family, local, peer = unix.AF_INET6, end.SrcIP.To16(), end.DstIP.To16()
	}
	b[0], b[1] = family, unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(b[4:], ^uint32(0))
	binary.BigEndian.PutUint16(b[8:], end.SrcPort)
	binary.BigEndian.PutUint16(b[10:], end.DstPort)
	copy(b[12:28], local)
	copy(b[28:44], peer)
	binary.NativeEndian.PutUint64(b[diagRequestCookie:], ^uint64(0))
	return b
}
