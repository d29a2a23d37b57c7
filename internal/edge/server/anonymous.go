package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/platform/connlimit"
)

// The limits of each TCP listener for clients that are not identified yet. They apply below TLS, since those of
// [http.Server] would also apply to the large headers and long requests of identified clients.
const (
	// maxAnonymous bounds their connections. The oldest is closed first.
	maxAnonymous = 512
	// maxAnonymousKiB likewise bounds what they have sent together. Parsed headers can take twenty times their size.
	maxAnonymousKiB = 2 << 10
	// addressShares is the number of addresses that it takes to reach either limit at the name of the web UI.
	addressShares = 8
	// maxAnonymousBytes bounds what a connection may send. It leaves room for the largest request of a sign-in.
	maxAnonymousBytes = 64 << 10
	// maxAnonymousRequests bounds the parallel requests of a multiplexed connection, which ends after its first responses.
	maxAnonymousRequests = 16
	// maxBrowserHeaderBytes applies to all requests of the web UI. With HTTP/2, a few bytes can expand to large headers.
	maxBrowserHeaderBytes = 16 << 10
	// maxScrapes bounds the responses of the metrics that are sent at once. The oldest is ended first.
	maxScrapes = 16
	// anonymousTimeout bounds the life of a connection. It exceeds the time that a sign-in waits for the leader.
	anonymousTimeout = 30 * time.Second
	// identifyTimeout is how long a read beyond maxAnonymousBytes waits, since what has arrived may identify the client.
	identifyTimeout = 5 * time.Second
	// scrapeTimeout replaces anonymousTimeout while metrics are sent.
	scrapeTimeout = 2 * time.Minute
)

var errAnonymousTooLarge = errors.New("the client has sent too much without being identified")

// anonymousPools bound a set of connections.
type anonymousPools struct {
	// open has each anonymous connection once, and received has it once for each KiB that it has sent.
	open, received *connlimit.Pool
}

// newAnonymousPools returns pools for one of several equal shares of the limits.
func newAnonymousPools(shares int) *anonymousPools {
	return &anonymousPools{open: connlimit.NewPool(maxAnonymous / shares), received: connlimit.NewPool(maxAnonymousKiB / shares)}
}

// anonymousListener wraps accepted connections in anonymousConn.
type anonymousListener struct {
	net.Listener

	all *anonymousPools
	// addresses is nil unless each address has limits of its own.
	addresses *addressPools
}

func limitAnonymous(l net.Listener) net.Listener {
	return &anonymousListener{Listener: l, all: newAnonymousPools(1)}
}

// limitAnonymousByAddress is limitAnonymous with lower limits for each address that is not a proxy's.
func limitAnonymousByAddress(l net.Listener, isProxy func(netip.Addr) bool) net.Listener {
	addresses := &addressPools{isProxy: isProxy, shares: map[netip.Prefix]*addressShare{}}
	return &anonymousListener{Listener: l, all: newAnonymousPools(1), addresses: addresses}
}

// Accept waits for the next connection.
func (l *anonymousListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &anonymousConn{Conn: conn, released: make(chan struct{})}
	if l.addresses != nil {
		c.pools, c.leave = l.addresses.join(conn.RemoteAddr())
	}
	c.pools = append(c.pools, l.all)
	c.restart(anonymousTimeout)
	return c, nil
}

// anonymousConn is a connection that is limited until release is called.
type anonymousConn struct {
	net.Conn

	// pools has those of the client's address first, so that it evicts its own connections before those of others.
	pools []*anonymousPools
	// leave, if not nil, is called once the connection is released.
	leave func()
	// isIdentified, if not nil, reports whether the handshake has identified the client. It waits for that handshake.
	isIdentified func() bool
	// released is closed once the client is identified, or the connection is closed.
	released           chan struct{}
	received, requests atomic.Int64

	mu sync.Mutex
	// cleanups stop the timer, and remove the connection from its pools.
	cleanups []func()
}

// Read reads no more than the client may send.
func (c *anonymousConn) Read(p []byte) (int, error) {
	if c.isReleased() {
		return c.Conn.Read(p)
	}
	left := maxAnonymousBytes - c.received.Load()
	if left <= 0 {
		go func() { // the headers of a user's first request may exceed the limit, but so may a handshake that calls Read
			if c.isIdentified != nil && c.isIdentified() {
				c.release()
			}
		}()
		select {
		case <-c.released:
			return c.Conn.Read(p)
		case <-time.After(identifyTimeout):
			return 0, errors.Join(errAnonymousTooLarge, c.Close())
		}
	}
	n, err := c.Conn.Read(p[:min(int64(len(p)), left)])
	total := c.received.Add(int64(n))
	for range total>>10 - (total-int64(n))>>10 {
		for _, p := range c.pools {
			c.addCleanup(p.received.Add(c))
		}
	}
	return n, err
}

// Close closes the connection.
func (c *anonymousConn) Close() error {
	err := c.Conn.Close()
	c.release()
	return err
}

func (c *anonymousConn) isReleased() bool {
	select {
	case <-c.released:
		return true
	default:
		return false
	}
}

// release lifts the limits.
func (c *anonymousConn) release() {
	c.mu.Lock()
	if !c.isReleased() {
		close(c.released)
		if c.leave != nil {
			c.leave()
		}
	}
	c.mu.Unlock()
	c.cleanUp()
}

// restart treats the connection as the newest one, which has sent nothing and is closed after a time.
func (c *anonymousConn) restart(timeout time.Duration) {
	c.cleanUp()
	c.received.Store(0)
	timer := time.AfterFunc(timeout, func() { _ = c.Close() }) // its server gets the error of its next read
	c.addCleanup(func() { timer.Stop() })
	for _, p := range c.pools {
		c.addCleanup(p.open.Add(c))
	}
}

func (c *anonymousConn) addCleanup(cleanup func()) {
	c.mu.Lock()
	c.cleanups = append(c.cleanups, cleanup)
	c.mu.Unlock()
	if c.isReleased() {
		c.cleanUp()
	}
}

func (c *anonymousConn) cleanUp() {
	c.mu.Lock()
	cleanups := c.cleanups
	c.cleanups = nil
	c.mu.Unlock()
	for _, cleanup := range cleanups {
		cleanup()
	}
}

type anonymousConnKey struct{}

// withAnonymousConn stores the anonymousConn below conn in the context, if there is one.
func withAnonymousConn(ctx context.Context, conn net.Conn) context.Context {
	switch c := conn.(type) {
	case *tls.Conn:
		return withAnonymousConn(ctx, c.NetConn())
	case *userConn:
		return withAnonymousConn(ctx, c.Conn)
	case *anonymousConn:
		return context.WithValue(ctx, anonymousConnKey{}, c)
	}
	return ctx
}

// identifying lifts the limits of a connection with its first request that isIdentified accepts. The response to any other
// request ends the connection.
func identifying(isIdentified func(*http.Request) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch c, isLimited := r.Context().Value(anonymousConnKey{}).(*anonymousConn); {
		case !isLimited || c.isReleased():
		case isIdentified(r):
			c.release()
		case c.requests.Add(1) > maxAnonymousRequests:
			_ = c.Close() // the client gets no response
			return
		default:
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// limitingEachRequest is for a listener that never identifies its clients. It applies the limits to each request, so
// that a scraper can keep its connection.
func limitingEachRequest(next http.Handler) http.Handler {
	scrapes := connlimit.NewPool(maxScrapes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, isLimited := r.Context().Value(anonymousConnKey{}).(*anonymousConn); isLimited {
			c.restart(scrapeTimeout)
			defer c.restart(idleTimeout)
			defer scrapes.Add(c)()
		}
		next.ServeHTTP(w, r)
	})
}
