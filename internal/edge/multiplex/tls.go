package multiplex

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
)

// connectTimeout bounds a connection's TCP and TLS handshakes.
const connectTimeout = 10 * time.Second

// TLSDialer opens connections to one server: as streams of a session, or separately if the server lacks Protocol. It is
// safe for concurrent use.
type TLSDialer struct {
	addr   string
	config *tls.Config
	// separate is set once the server has declined Protocol.
	separate   atomic.Bool
	connecting singleflight.Group

	mu      sync.Mutex
	session *Session
	// started includes stalled sessions, whose streams may yet recover.
	started []*Session
	// spare is the connection on which the server has declined, until a caller takes it.
	spare net.Conn
}

// NewTLSDialer returns a dialer for HOST:PORT.
func NewTLSDialer(addr string, config *tls.Config) *TLSDialer {
	return &TLSDialer{addr: addr, config: config}
}

// Dial opens a connection. It starts a session the first time, and again after one was lost or has stalled.
func (d *TLSDialer) Dial(ctx context.Context) (net.Conn, error) {
	// Concurrent callers share one attempt and its error, so that their timeouts do not add up.
	attempt := d.connecting.DoChan("", func() (any, error) { return nil, d.negotiate(context.WithoutCancel(ctx)) })
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case result := <-attempt:
		if result.Err != nil {
			return nil, result.Err
		}
	}
	d.mu.Lock()
	session, spare := d.session, d.spare
	d.spare = nil
	d.mu.Unlock()
	switch {
	case spare != nil:
		return spare, nil
	case d.separate.Load():
		return d.connect(ctx, "http/1.1")
	}
	return session.Open()
}

// negotiate starts a session unless one is alive, or the server has declined.
func (d *TLSDialer) negotiate(ctx context.Context) error {
	d.mu.Lock()
	isAlive := d.session != nil && d.session.isAlive()
	d.mu.Unlock()
	if isAlive || d.separate.Load() {
		return nil
	}
	conn, err := d.connect(ctx, Protocol, "http/1.1")
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if c, ok := conn.(*tls.Conn); ok && c.ConnectionState().NegotiatedProtocol == Protocol {
		session, err := Client(conn)
		if err == nil {
			d.session, d.started = session, append(slices.DeleteFunc(d.started, (*Session).IsClosed), session)
		}
		return err
	}
	d.spare = conn
	d.separate.Store(true)
	return nil
}

func (d *TLSDialer) connect(ctx context.Context, protocols ...string) (net.Conn, error) {
	config := d.config.Clone()
	config.NextProtos = protocols
	limited, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(limited, "tcp", d.addr)
	if err != nil && limited.Err() != nil && ctx.Err() == nil { // callers must not take this timeout for their own
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
	}
	return conn, err
}

// Close ends the sessions.
func (d *TLSDialer) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.started {
		s.Close()
	}
}
