package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// Limits on the resources that unauthenticated peers can use. A peer proves that it has a key only with its first
// complete message.
const (
	// maxStreams limits the open inbound connections, and maxStreamsOfOne those from one address. Further ones are
	// closed.
	maxStreams      = 128
	maxStreamsOfOne = 8
	// maxUnread limits the total message length declared on all inbound connections, in bytes.
	maxUnread = 64 << 20
)

// The header of messages encrypted the way Docker nodes do it. memberlist panics on other formats, even from a peer
// that has a key.
const (
	// version denotes AES-GCM without padding, and overhead is the number of bytes that it adds to a message. A
	// message has at least one byte of payload.
	version  = 1
	overhead = 29
	// encrypted is the message type that precedes the length in a stream.
	encrypted = 10
	headSize  = 6
)

// transport wraps memberlist's transport so that its connections close when a context is done. A stopping daemon
// then does not wait for unresponsive nodes.
type transport struct {
	*memberlist.NetTransport

	until   func() context.Context
	packets chan *memberlist.Packet
	streams chan net.Conn
	unread  atomic.Int64
	stopped chan struct{}
	stop    func()

	mu   sync.Mutex
	all  int                // open inbound connections
	from map[netip.Addr]int // the same, by source address
}

func newTransport(ctx context.Context, s Session, logger *log.Logger) (memberlist.Transport, error) {
	inner, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{s.bind().String()}, BindPort: Port, Logger: logger,
	})
	if err != nil {
		return nil, err
	}
	t := &transport{
		NetTransport: inner, until: func() context.Context { return ctx },
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), stopped: make(chan struct{}), from: map[netip.Addr]int{},
	}
	t.stop = sync.OnceFunc(func() { close(t.stopped) })
	go t.accept()
	go t.receive()
	return t, nil
}

// bind returns the address to listen on. Docker's default is all IPv4 addresses, which does not suit a node that
// advertises an IPv6 address.
func (s Session) bind() netip.Addr {
	switch {
	case s.Bind.IsValid() && !s.Bind.IsUnspecified():
		return s.Bind
	case s.Advertise.Is6():
		return netip.IPv6Unspecified()
	default:
		return netip.IPv4Unspecified()
	}
}

// accept passes inbound connections to memberlist. It keeps receiving them until the inner transport has stopped,
// because that transport's shutdown would otherwise block.
func (t *transport) accept() {
	for {
		select {
		case <-t.stopped:
			return
		case conn := <-t.NetTransport.StreamCh():
			free, ok := t.admit(conn.RemoteAddr())
			if !ok {
				_ = conn.Close() // nothing was written
				continue
			}
			c := t.ending(conn, free)
			c.budget = &t.unread
			select {
			case t.streams <- c:
			case <-t.until().Done():
				_ = c.Close() // nothing was written
			}
		}
	}
}

// admit counts a connection until free is called, if there is room for it.
func (t *transport) admit(addr net.Addr) (free func(), ok bool) {
	from := hostOf(addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all >= maxStreams || t.from[from] >= maxStreamsOfOne {
		return nil, false
	}
	t.all++
	t.from[from]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.all--
		t.from[from]--
		if t.from[from] == 0 {
			delete(t.from, from)
		}
	}, true
}

func hostOf(addr net.Addr) netip.Addr {
	at, err := netip.ParseAddrPort(addr.String())
	if err != nil {
		return netip.Addr{}
	}
	return at.Addr().Unmap()
}

// receive passes packets with a valid encryption header to memberlist.
func (t *transport) receive() {
	for {
		select {
		case <-t.stopped:
			return
		case p := <-t.NetTransport.PacketCh():
			if len(p.Buf) <= overhead || p.Buf[0] != version {
				continue
			}
			select {
			case t.packets <- p:
			case <-t.until().Done():
			}
		}
	}
}

// PacketCh implements memberlist.Transport.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() error {
	defer t.stop()
	return t.NetTransport.Shutdown()
}

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(t.until(), "tcp", addr)
	if err != nil {
		return nil, err
	}
	return t.ending(conn, func() {}), nil
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// ending returns a connection that ends with the context, and calls free when it is closed.
func (t *transport) ending(conn net.Conn, free func()) *endingConn {
	forget := context.AfterFunc(t.until(), func() { _ = conn.Close() }) // it may be closed already
	c := &endingConn{Conn: conn}
	c.ended = sync.OnceFunc(func() {
		forget()
		free()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.budget != nil {
			c.budget.Add(-c.announced)
		}
		c.announced, c.budget = 0, nil
	})
	return c
}

// endingConn is a connection that accepts only an encrypted message and closes with the transport's context.
type endingConn struct {
	net.Conn

	ended func()
	head  []byte // header bytes inspected but not yet returned; owned by the reader
	known bool   // the header has been checked

	mu        sync.Mutex
	budget    *atomic.Int64 // total length declared on inbound connections; nil if outbound
	announced int64         // this connection's share of budget
}

// Read implements [io.Reader].
func (c *endingConn) Read(b []byte) (int, error) {
	if !c.known {
		head := make([]byte, headSize)
		if _, err := io.ReadFull(c.Conn, head); err != nil {
			return 0, err
		}
		if err := c.look(head); err != nil {
			return 0, errors.Join(err, c.Conn.Close())
		}
		c.known, c.head = true, head
	}
	if len(c.head) > 0 {
		n := copy(b, c.head)
		c.head = c.head[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// look rejects an invalid header, or a message that would exceed maxUnread.
func (c *endingConn) look(head []byte) error {
	length := int64(binary.BigEndian.Uint32(head[1:]))
	if head[0] != encrypted || length <= overhead || head[5] != version {
		return errors.New("not a gossip message")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.budget == nil {
		return nil
	}
	c.announced = length
	if c.budget.Add(length) > maxUnread {
		return errors.New("receive limit exceeded")
	}
	return nil
}

// Close implements [net.Conn].
func (c *endingConn) Close() error {
	c.ended()
	return c.Conn.Close()
}
