package multiplex

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// pair is a server that echoes bodies, and its client.
type pair struct {
	*httptest.Server

	dialer      *TLSDialer
	client      *http.Client
	connections atomic.Int32
}

func newPair(t *testing.T, config *tls.Config, trusted bool) *pair {
	t.Helper()
	p := &pair{Server: httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Write(body)
		if control := http.NewResponseController(w); string(body) == "abort" {
			control.Flush()
			control.SetWriteDeadline(time.Unix(1, 0))
		}
	}))}
	p.TLS, p.Config.ErrorLog = config, log.New(io.Discard, "", 0)
	p.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context { p.connections.Add(1); return ctx }
	p.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){Protocol: func(_ *http.Server, c *tls.Conn, h http.Handler) {
		Serve(t.Context(), c, trusted, func(l net.Listener) { http.Serve(l, h) })
	}}
	p.StartTLS()
	t.Cleanup(p.Close)
	d := NewTLSDialer(p.Listener.Addr().String(), p.Client().Transport.(*http.Transport).TLSClientConfig)
	t.Cleanup(d.Close)
	p.dialer = d
	p.client = &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return d.Dial(ctx) },
	}}
	return p
}

func (p *pair) echo(text string) error {
	resp, err := p.client.Post("http://skep/", "text/plain", strings.NewReader(text))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && string(body) != text {
		err = fmt.Errorf("the response is %.100q", body)
	}
	return err
}

func multiplexing() *tls.Config { return &tls.Config{NextProtos: []string{Protocol, "http/1.1"}} }

func TestConcurrentRequests(t *testing.T) {
	const requests = 10
	for want, config := range map[int32]*tls.Config{1: multiplexing(), requests: {NextProtos: []string{"http/1.1"}}} {
		p := newPair(t, config, true)
		var all sync.WaitGroup
		for i := range requests {
			all.Go(func() {
				if err := p.echo(strings.Repeat(fmt.Sprint(i), 1<<20)); err != nil {
					t.Error(err)
				}
			})
		}
		if all.Wait(); p.connections.Load() != want {
			t.Errorf("%v: %d connections, want %d", config.NextProtos, p.connections.Load(), want)
		}
	}
}

func TestLostSessionIsReplaced(t *testing.T) {
	p := newPair(t, multiplexing(), true)
	p.echo("before")
	p.CloseClientConnections()
	p.echo("finds the loss")
	if err := p.echo("after"); err != nil || p.connections.Load() != 2 {
		t.Errorf("%v, with %d connections", err, p.connections.Load())
	}
}

func TestStalledSessionGetsNoNewStreams(t *testing.T) {
	p := newPair(t, multiplexing(), true)
	p.dialer.negotiate(t.Context())
	stalled := p.dialer.session
	stalled.carrier.received.Store(new(time.Now().Add(-stallTime)))
	if err := p.echo("text"); err != nil || p.connections.Load() != 2 || stalled.IsClosed() {
		t.Errorf("%v, with %d connections; the first is closed: %v", err, p.connections.Load(), stalled.IsClosed())
	}
}

func TestAbortedResponseFails(t *testing.T) {
	if newPair(t, multiplexing(), true).echo("abort") == nil {
		t.Error("the client has taken a part of a response for the whole")
	}
}

func TestAlertIsReported(t *testing.T) {
	config := multiplexing()
	config.ClientAuth = tls.RequireAnyClientCert
	if err := newPair(t, config, true).echo("text"); !strings.Contains(fmt.Sprint(err), "tls: certificate required") {
		t.Error(err)
	}
}

func TestUntrustedClientIsLimited(t *testing.T) {
	p := newPair(t, multiplexing(), false)
	if err := p.echo("a small request"); err != nil {
		t.Error(err)
	}
	if p.echo(strings.Repeat("x", untrustedBytes)) == nil {
		t.Error("a large request was served")
	}
}
