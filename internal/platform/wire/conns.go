package wire

import (
	"net"
	"sync"

	"google.golang.org/grpc/credentials"
)

// Conns tracks other nodes' open connections to this manager, so that they can be closed when a node's certificate
// is revoked. The zero value is ready for use.
type Conns struct {
	mu   sync.Mutex
	open map[*conn]struct{}
}

// conn is a connection that a node with a certificate opened.
type conn struct {
	net.Conn

	conns *Conns
	// peer is the identity in the client's certificate.
	peer Identity
}

// Close closes the connection and stops tracking it.
func (c *conn) Close() error {
	c.conns.mu.Lock()
	delete(c.conns.open, c)
	c.conns.mu.Unlock()
	return c.Conn.Close()
}

// CloseIf closes the connections for whose peer void returns true, and returns their number. Calls on them fail as
// they would after a network failure.
func (c *Conns) CloseIf(void func(peer Identity) bool) int {
	var shut []*conn
	c.mu.Lock()
	for one := range c.open {
		shut = append(shut, one)
	}
	c.mu.Unlock()
	n := 0
	for _, one := range shut {
		if void(one.peer) {
			n++
			_ = one.Conn.Close() // the server notices and calls conn.Close
		}
	}
	return n
}

// track returns credentials that record server-side connections in c.
func (c *Conns) track(creds credentials.TransportCredentials) credentials.TransportCredentials {
	if c == nil {
		return creds
	}
	return &tracking{TransportCredentials: creds, conns: c}
}

type tracking struct {
	credentials.TransportCredentials

	conns *Conns
}

// ServerHandshake tracks the connection if the peer presented a certificate.
func (t *tracking) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secure, info, err := t.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return secure, info, err
	}
	peer := certified(info)
	if peer.Anonymous() {
		return secure, info, nil
	}
	one := &conn{Conn: secure, conns: t.conns, peer: peer}
	t.conns.mu.Lock()
	defer t.conns.mu.Unlock()
	if t.conns.open == nil {
		t.conns.open = map[*conn]struct{}{}
	}
	t.conns.open[one] = struct{}{}
	return one, info, nil
}

// Clone returns credentials that share the same Conns.
func (t *tracking) Clone() credentials.TransportCredentials {
	return &tracking{TransportCredentials: t.TransportCredentials.Clone(), conns: t.conns}
}
