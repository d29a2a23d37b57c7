package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestPublicName(t *testing.T) { synctest.Test(t, testPublicName) }

func testPublicName(t *testing.T) {
	state, conns := fixture.NewState(t, fixture.Cluster()), make(chan net.Conn)
	p := &publicName{cfg: &Config{UIConnections: conns, Now: time.Now, Log: slog.New(slog.DiscardHandler)}}
	ctx, cancel := context.WithCancel(t.Context())
	var group errgroup.Group
	defer group.Wait()
	defer cancel()
	group.Go(func() error { p.follow(ctx, state); return nil })
	p.serve(ctx, &group, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(anonymousConnKey{}).(*anonymousConn); ok {
			c.release() // as a session does
		}
		_, _ = io.WriteString(w, "page")
		if r.URL.Path == "/stream" {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	}))
	put := func(host string, record *skepv1.HostCertificate) {
		if _, err := state.Update(ctx, func(tx *store.Tx) error {
			settings := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: host}, TrustedProxies: []string{"192.0.2.9/32"}}
			return errors.Join(routes.Settings().Put(tx, rand.Reader, settings), certs.Records().Put(tx, rand.Reader, host, record))
		}); err != nil {
			t.Error(err)
		}
	}
	set := func(host string, record *skepv1.HostCertificate) {
		put(host, record)
		synctest.Wait()
	}
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			conns <- far
			return near, nil
		},
	}}
	want := func(url, text string) {
		t.Helper()
		var body []byte
		resp, err := client.Get(url)
		if err == nil {
			body, err = io.ReadAll(resp.Body)
			_ = resp.Body.Close()
		}
		if got := fmt.Sprint(string(body), err); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", url, got, text)
		}
	}

	want("https://admin.test/", "unrecognized name")
	set("admin.test", new(skepv1.HostCertificate))
	want("https://admin.test/", "unrecognized name")

	set("admin.test", &skepv1.HostCertificate{Order: &skepv1.HostCertificate_Order{Token: "first"}})
	want("https://admin.test"+challengePath+"first", "first.")
	want("https://admin.test"+challengePath+"other", "404")
	want("https://admin.test/", "no certificate yet")
	late := time.AfterFunc(time.Second, func() { // only one goroutine may call synctest.Wait at a time
		put("admin.test", &skepv1.HostCertificate{Order: &skepv1.HostCertificate_Order{Token: "late"}})
	})
	defer late.Stop()
	want("https://admin.test"+challengePath+"late", "late.")

	chain, key, _ := certs.Placeholder(rand.Reader, "admin.test", time.Now())
	set("admin.test", &skepv1.HostCertificate{Current: &skepv1.HostCertificate_Issued{Chain: chain, Key: key}})
	want("https://admin.test/", "page")
	want("https://other.test/", "unrecognized name")

	dial := func(from string) limitedClient {
		near, far := net.Pipe()
		t.Cleanup(func() { _ = near.Close() })
		conns <- connFrom{far, netip.AddrPortFrom(netip.MustParseAddr(from), 1)}
		synctest.Wait()
		return limitedClient{near}
	}
	getsPage := func(c limitedClient) limitedClient {
		t.Helper()
		secure := limitedClient{tls.Client(c, &tls.Config{InsecureSkipVerify: true, ServerName: "admin.test"})}
		if !secure.get("Accept: */*") {
			t.Fatal("a client does not get the page")
		}
		return secure
	}
	// One address or /64 tries to use up each pool, while another client is in its handshake.
	unfinishedHello := "\x16\x03\x01\x40\x00" + strings.Repeat("x", 15<<10)
	for _, flood := range []struct{ from, sent string }{{"192.0.2.1", ""}, {"192.0.2.1", unfinishedHello}, {"2001:db8::N", ""}} {
		other := dial("192.0.2.2")
		var slow limitedClient
		if flood.sent != "" { // only those that have sent something are in the second pool
			slow = dial("192.0.2.2").send(flood.sent)
		}
		for i := range maxAnonymous + 1 {
			if c := dial(strings.ReplaceAll(flood.from, "N", fmt.Sprint(i))); flood.sent != "" {
				c.send(flood.sent)
			}
		}
		if getsPage(other); slow.Conn != nil && !slow.isOpen() {
			t.Error("the bytes from one address have closed the connection of another")
		}
	}
	first := dial("192.0.2.9")
	for range maxAnonymous / addressShares {
		dial("192.0.2.9") // a trusted proxy
	}
	idle := getsPage(first)
	time.Sleep(publicIdleTimeout - time.Minute)
	if !idle.isOpen() {
		t.Error("an idle connection is closed early")
	}

	resp, err := client.Get("https://admin.test/stream")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	set("other.test", new(skepv1.HostCertificate))
	changed := time.Now()
	_, _ = io.ReadAll(resp.Body)
	if time.Since(changed) > 0 {
		t.Error("a connection has outlived its name")
	}
}

type connFrom struct {
	net.Conn

	from netip.AddrPort
}

func (c connFrom) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.from) }
