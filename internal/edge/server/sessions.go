package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/edge/multiplex"
)

// apiProtocols are the ALPN names of the API's ports. HTTP/2 is not among them, since it cannot upgrade a connection.
func apiProtocols() []string { return []string{multiplex.Protocol, "http/1.1"} }

// acceptSessions has a server also serve multiplexed connections, until ctx ends.
func acceptSessions(ctx context.Context, server *http.Server) {
	server.Protocols = new(http.Protocols) // TLSNextProto would otherwise disable HTTP/2, which browsers use
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		// This handler gives each request the TLS state of conn. A revocation closes conn, and so all of its streams.
		multiplex.Protocol: func(_ *http.Server, conn *tls.Conn, handler http.Handler) {
			session, isUser := withConn(ctx, conn), isAuthenticated(conn)
			if limited, ok := session.Value(anonymousConnKey{}).(*anonymousConn); ok && isUser {
				limited.release() // it may open streams long before it sends a request
			}
			multiplex.Serve(ctx, conn, isUser, func(streams net.Listener) {
				group, serving := errgroup.WithContext(session)
				serveListener(serving, group, streams, handler)
				_ = group.Wait() // the end of the session
			})
		},
	}
}

// isAuthenticated reports whether the client of a connection may use the API.
func isAuthenticated(conn *tls.Conn) bool {
	c, ok := conn.NetConn().(*userConn)
	return !ok || c.admits(conn.ConnectionState().PeerCertificates)
}
