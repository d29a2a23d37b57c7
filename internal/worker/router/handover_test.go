package router

import (
	"crypto/rand"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
)

// The daemon completes the handshake that the router has begun to read, also after its own restart.
func TestUIConnections(t *testing.T) {
	r := newRig(t)
	chain, key, err := certs.Placeholder(rand.Reader, "admin.test", time.Now())
	must(t, err)
	pair, err := tls.X509KeyPair(chain, key)
	must(t, err)
	must(t, r.Apply(t.Context(), &skepv1.RouterUpdate{
		Complete: true, Settings: &skepv1.RouterSettings{HttpPort: 80, HttpsPort: 443, UiHost: "admin.test", UiServed: true},
	}))
	for range 2 {
		c, err := net.Dial("tcp", "127.0.0.1:443")
		must(t, err)
		done := make(chan error, 1)
		go func() {
			done <- tls.Client(c, &tls.Config{ServerName: "admin.test", InsecureSkipVerify: true}).Handshake()
		}()
		select {
		case err := <-done:
			t.Fatalf("the handshake has ended without the daemon: %v", err)
		case handed := <-r.UIConnections():
			must(t, tls.Server(handed, &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake())
			must(t, <-done)
			if got, want := handed.RemoteAddr().String(), c.LocalAddr().String(); got != want {
				t.Errorf("the client is %s, want %s", got, want)
			}
			_, _ = handed.Close(), c.Close()
		}
		r.restart()
	}
}
