package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"sync"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/authz"
)

// userConn is a connection, below TLS, that may belong to a swarm user. It is closed when the user's permissions change
// or the certificate expires, even if it was hijacked from the HTTP server.
type userConn struct {
	net.Conn

	users *userServer
	// forUsers is set on a port whose handshake admits any client.
	forUsers bool

	mu sync.Mutex
	// revoked and done are from streams.watch; nil before a user's first request.
	revoked context.Context //nolint:containedctx // it belongs to the connection
	done    func()
	closed  bool
}

// Close closes the connection.
func (c *userConn) Close() error {
	c.mu.Lock()
	c.closed = true
	if c.done != nil {
		c.done()
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// admits reports whether the client may use the API, given the certificates of its completed handshake.
func (c *userConn) admits(certs []*x509.Certificate) bool {
	if len(certs) > 0 {
		if user, isUser := c.users.Identify(certs[0]); isUser {
			return user.Err == nil
		}
	}
	return !c.forUsers
}

// userListener wraps the connections of an anonymousListener in userConn and TLS.
type userListener struct {
	net.Listener

	users    *userServer
	config   *tls.Config
	forUsers bool
}

// Accept waits for the next connection.
func (l userListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	conn := tls.Server(&userConn{Conn: raw, users: l.users, forUsers: l.forUsers}, l.config)
	if limited, ok := raw.(*anonymousConn); ok {
		limited.isIdentified = func() bool { return conn.ConnectionState().HandshakeComplete && isAuthenticated(conn) }
	}
	return conn, nil
}

// protect returns a function that wraps a listener in the limits for anonymous clients, user connection tracking and TLS.
func (u *userServer) protect(config func() *tls.Config, forUsers bool) func(net.Listener) net.Listener {
	return func(l net.Listener) net.Listener { return userListener{limitAnonymous(l), u, config(), forUsers} }
}

// isAdmitted reports whether the client of a request on such a listener may use the API.
func isAdmitted(r *http.Request) bool {
	c, ok := r.Context().Value(userConnKey{}).(*userConn)
	return ok && r.TLS != nil && c.admits(r.TLS.PeerCertificates)
}

type userConnKey struct{}

// withUserConn stores conn in the context if it may belong to a user.
func withUserConn(ctx context.Context, conn net.Conn) context.Context {
	if over, ok := conn.(*tls.Conn); ok {
		if c, ok := over.NetConn().(*userConn); ok {
			return context.WithValue(ctx, userConnKey{}, c)
		}
	}
	return ctx
}

// watched records a connection's user on its first request, before that request is handled.
func (u *userServer) watched(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, ok := r.Context().Value(userConnKey{}).(*userConn)
		if ok && r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			if revoked := c.watch(r.TLS.PeerCertificates[0]); revoked != nil {
				r = r.WithContext(authz.WithRevoked(r.Context(), revoked))
			}
		}
		next.ServeHTTP(w, r)
	})
}

// watch returns the context that ends when the connection is revoked, or nil if it is not that of a valid user.
func (c *userConn) watch(cert *x509.Certificate) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.revoked != nil || c.closed {
		return c.revoked
	}
	user, ok := c.users.Identify(cert)
	if !ok || user.Err != nil {
		return nil
	}
	s := &stream{rights: func() (rights, error) {
		if now, _ := c.users.Identify(cert); now.Err != nil { // which also checks the issuer
			return rights{}, now.Err
		}
		return c.users.rights(&skepv1.Person{User: user.Name, Certificate: user.Certificate})
	}}
	had, _ := s.rights() // watch evaluates them again
	c.revoked, c.done = c.users.streams.watch(s, had, cert.NotAfter.Sub(c.users.cfg.Now()))
	context.AfterFunc(c.revoked, func() { _ = c.Close() })
	return c.revoked
}
