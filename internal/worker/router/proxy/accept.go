package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// acceptRetryDelay is the pause after a failed accept, such as when the process has no free descriptor.
const acceptRetryDelay = 50 * time.Millisecond

// Accept passes the connections of a listener to Run until the listener is closed. They use TLS if the listener's port
// is the HTTPS port at the time that they arrive.
func (p *Proxy) Accept(l net.Listener) {
	port := addrPort(l.Addr()).Port()
	for {
		raw, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(acceptRetryDelay)
			continue
		}
		t := p.table.Load()
		c := &conn{Conn: newSocket(raw), clients: p.clients}
		peer := addrPort(raw.RemoteAddr()).Addr()
		trusted := contains(t.TrustedProxies, peer)
		switch {
		case !p.clients.add(c):
			_ = raw.Close()
		case trusted && t.ProxyProtocol:
			go p.admitProxied(c, t, peer, port)
		default:
			p.admit(c, t, peer, port)
		}
	}
}

// admitProxied admits a connection under the address in its PROXY header.
func (p *Proxy) admitProxied(c *conn, t *table, peer netip.Addr, port uint16) {
	_ = c.SetReadDeadline(time.Now().Add(headerTimeout)) // on a closed connection, the read fails as well
	source, proxiedPort, err := readProxyHeader(c)
	if err != nil {
		_ = c.Close()
		return
	}
	_ = c.SetReadDeadline(time.Time{})
	if source.IsValid() {
		peer, c.proxiedPort = source, proxiedPort
	}
	p.admit(c, t, peer, port)
}

func (p *Proxy) admit(c *conn, t *table, peer netip.Addr, port uint16) {
	c.peer, c.peerText = peer, peer.String()
	trusted, server := contains(t.TrustedProxies, peer), p.accepted
	if !p.clients.identify(c, trusted) {
		_ = c.Close()
		return
	}
	if trusted {
		server = p.proxied
	}
	if port == t.HTTPSPort {
		c.recording = t.UIServed
		server.put(tls.Server(c, p.tls))
	} else {
		server.put(c)
	}
}

func addrPort(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	at := tcp.AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
}

// conn is a client's connection.
type conn struct {
	net.Conn

	clients *clients
	// peer is the remote address, or the source in the PROXY header.
	peer     netip.Addr
	peerText string
	// proxiedPort is the destination port in the PROXY header, or zero.
	proxiedPort uint16
	client      *client
	// extraPause is the time by which a route has extended progressTimeout for an HTTP/2 connection.
	extraPause atomic.Int64
	// multiplexed is set by the first HTTP/2 request.
	multiplexed atomic.Bool
	// While recording is set, which ends with the ClientHello, received has all that TLS has read.
	recording bool
	received  []byte
}

// Write lets the handlers of an HTTP/2 connection run after a short write. The server then sends their frames together,
// where it would otherwise make a system call for each.
func (c *conn) Write(p []byte) (int, error) {
	const short = 4 << 10 // the size of the server's buffer
	n, err := c.Conn.Write(p)
	if n < short && c.multiplexed.Load() {
		runtime.Gosched()
	}
	return n, err
}

// allowPause lets the client of an HTTP/2 connection stop reading for a time. Some clients pause a download that way,
// and the server has only one WriteByteTimeout for all connections.
func (c *conn) allowPause(pause time.Duration) {
	extra := int64(pause - progressTimeout)
	for old := c.extraPause.Load(); old < extra; old = c.extraPause.Load() {
		c.extraPause.CompareAndSwap(old, extra)
	}
}

// SetWriteDeadline applies allowPause, except to the short deadline with which TLS closes a connection.
func (c *conn) SetWriteDeadline(t time.Time) error {
	if extra := c.extraPause.Load(); extra > 0 && time.Until(t) > progressTimeout/2 {
		t = t.Add(time.Duration(extra))
	}
	return c.Conn.SetWriteDeadline(t)
}

// Close closes the connection and releases its share of the limits.
func (c *conn) Close() error {
	err := c.Conn.Close()
	c.clients.remove(c)
	return err
}

// CloseWrite shuts down the sending side, which net/http does so that an early response is not lost to a reset.
func (c *conn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

// connKey is the context key of a request's *conn.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// handoff is the listener from which the HTTP server takes admitted connections.
type handoff struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newHandoff() *handoff { return &handoff{conns: make(chan net.Conn), closed: make(chan struct{})} }

func (h *handoff) put(c net.Conn) {
	select {
	case h.conns <- c:
	case <-h.closed:
		_ = c.Close()
	}
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

func (*handoff) Addr() net.Addr { return new(net.TCPAddr) }
