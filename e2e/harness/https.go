package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"testing"
	"time"
)

// EnableHTTPS runs `skep https enable` on a manager, and returns the root of the local authority.
func (s *Swarm) EnableHTTPS(t *testing.T, manager string, flags ...string) *x509.CertPool {
	t.Helper()
	if out, err := s.Skep(t, manager, append([]string{"https", "enable"}, flags...)...); err != nil {
		t.Fatalf("skep https enable: %v\n%s", err, out)
	}
	root, err := s.Skep(t, manager, "https", "root")
	pool := x509.NewCertPool()
	if err != nil || !pool.AppendCertsFromPEM([]byte(root)) {
		t.Fatalf("skep https root: %v\n%s", err, root)
	}
	return pool
}

// RouterTransport returns a transport in a network namespace that sends requests for any host to the address that node
// returns, so that no name is resolved.
func RouterTransport(netns string, roots *x509.CertPool, node func() string) *http.Transport {
	return &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots},
		DialContext: func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
			_, port, _ := net.SplitHostPort(addr)
			err = InNetNS(netns, func() error {
				d := net.Dialer{Timeout: 3 * time.Second}
				conn, err = d.DialContext(ctx, network, net.JoinHostPort(node(), port))
				return err
			})
			return conn, err
		},
	}
}
