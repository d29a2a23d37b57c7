package wire

import (
	"net"

	"google.golang.org/grpc/credentials"

	"github.com/skep-dev/skep/internal/platform/connlimit"
)

// Limits on connections whose peer has not presented a certificate. At a limit the oldest connection is closed.
const (
	maxHandshakes = 1024
	// maxStrangers limits unauthenticated connections after the handshake. Each joining node opens one.
	maxStrangers = 1024
)

// bounded wraps server credentials to limit the number of unauthenticated connections.
type bounded struct {
	credentials.TransportCredentials

	handshakes, strangers *connlimit.Pool
}

func newBounded(c credentials.TransportCredentials) *bounded {
	return &bounded{TransportCredentials: c, handshakes: connlimit.NewPool(maxHandshakes), strangers: connlimit.NewPool(maxStrangers)}
}

// ServerHandshake implements credentials.TransportCredentials.
func (b *bounded) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	leave := b.handshakes.Add(raw)
	conn, info, err := b.TransportCredentials.ServerHandshake(raw)
	leave()
	if err != nil {
		return nil, nil, err
	}
	if t, ok := info.(credentials.TLSInfo); ok && len(t.State.PeerCertificates) > 0 {
		return conn, info, nil
	}
	return &stranger{Conn: conn, leave: b.strangers.Add(raw)}, info, nil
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
