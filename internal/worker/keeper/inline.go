package keeper

import (
	"encoding/binary"
	"net"
	"os"
	"syscall"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

// inlineConn is the IPv4 UDP socket of a resolver, as its dns.Server sees it. The server starts a goroutine for each
// query, which costs more than the response and is needed only to wait for an upstream server. Other queries are
// therefore answered by the goroutine that reads them.
type inlineConn struct {
	*net.UDPConn

	r *resolver
	// Only the server's one reader uses these.
	out    []byte // for responses
	caller rawsocket.Caller
}

// ReadFrom returns the next message that it cannot respond to itself.
func (c *inlineConn) ReadFrom(buf []byte) (int, net.Addr, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, nil, err
	}
	var (
		from     rawsocket.Address
		n        int
		errno    syscall.Errno
		response []byte
	)
	receive := func(fd uintptr) (done bool) {
		n, errno = c.caller.Receive(fd, buf, 0, &from)
		return errno != syscall.EAGAIN
	}
	send := func(fd uintptr) (done bool) {
		_, errno = c.caller.Send(fd, response, &from)
		return errno != syscall.EAGAIN
	}
	for {
		if err := raw.Read(receive); err != nil {
			return 0, nil, err
		}
		if errno != 0 {
			return 0, nil, &net.OpError{Op: "read", Net: "udp", Err: os.NewSyscallError("recvfrom", errno)}
		}
		response = c.r.respond(buf[:n], c.out)
		if response == nil {
			return n, net.UDPAddrFromAddrPort(from.AddrPort()), nil
		}
		_ = raw.Write(send) // the client is gone or will retry
	}
}

// respond returns the UDP response to a valid query that needs no upstream server, in buf if it fits. It returns nil
// for any other message.
func (r *resolver) respond(query, buf []byte) []byte {
	var q dns.Msg
	if q.Unpack(query) != nil {
		return nil
	}
	field := func(i int) uint16 { return binary.BigEndian.Uint16(query[2*i:]) }
	header := dns.Header{Bits: field(1), Qdcount: field(2), Ancount: field(3), Nscount: field(4), Arcount: field(5)}
	if dns.DefaultMsgAcceptFunc(header) != dns.MsgAccept {
		return nil
	}
	m, done := r.answerLocally(&q)
	if !done {
		return nil
	}
	m.Truncate(udpSize(&q))
	response, err := m.PackBuffer(buf)
	if err != nil {
		return nil
	}
	return response
}
