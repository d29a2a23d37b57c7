package wire

import (
	"container/list"
	"net"
	"sync"

	"google.golang.org/grpc/credentials"
)

// Limits on connections whose peer has not presented a certificate. At a limit the oldest connection is closed: a
// legitimate peer finishes in a few round trips, so clients that hold connections open are evicted first. Thus
// unauthenticated clients cannot exhaust a manager's file descriptors or lock nodes out.
const (
	maxHandshakes = 1024
	// maxStrangers limits unauthenticated connections after the handshake. Each joining node opens one.
	maxStrangers = 1024
)

// pool is a bounded set of connections, oldest first.
type pool struct {
	max int

	mu    sync.Mutex
	conns list.List
}

// enter adds a connection and returns a function that removes it. If the pool is full, it closes the oldest.
func (p *pool) enter(c net.Conn) (leave func()) {
	p.mu.Lock()
	e := p.conns.PushBack(c)
	var oldest net.Conn
	if p.conns.Len() > p.max {
		first := p.conns.Front()
		oldest, _ = first.Value.(net.Conn)
		p.conns.Remove(first)
	}
	p.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close()
	}
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.conns.Remove(e) // no-op if already evicted
	})
}

func (p *pool) size() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conns.Len()
}

// bounded wraps server credentials to limit the number of unauthenticated connections.
type bounded struct {
	credentials.TransportCredentials

	handshakes, strangers *pool
}

func newBounded(c credentials.TransportCredentials) *bounded {
	return &bounded{TransportCredentials: c, handshakes: &pool{max: maxHandshakes}, strangers: &pool{max: maxStrangers}}
}

// ServerHandshake implements credentials.TransportCredentials.
func (b *bounded) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	leave := b.handshakes.enter(raw)
	conn, info, err := b.TransportCredentials.ServerHandshake(raw)
	leave()
	if err != nil {
		return nil, nil, err
	}
	if t, ok := info.(credentials.TLSInfo); ok && len(t.State.PeerCertificates) > 0 {
		return conn, info, nil
	}
	return &stranger{Conn: conn, leave: b.strangers.enter(raw)}, info, nil
}

// Clone implements credentials.TransportCredentials. The clone shares the bounds.
func (b *bounded) Clone() credentials.TransportCredentials {
	return &bounded{TransportCredentials: b.TransportCredentials.Clone(), handshakes: b.handshakes, strangers: b.strangers}
}

// stranger is an unauthenticated connection. It leaves its pool when closed.
type stranger struct {
	net.Conn

	leave func()
}

// Close closes the connection.
func (s *stranger) Close() error {
	s.leave()
	return s.Conn.Close()
}
