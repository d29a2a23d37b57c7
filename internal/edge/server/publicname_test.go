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
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/certs"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestPublicName(t *testing.T) { synctest.Test(t, testPublicName) }

func testPublicName(t *testing.T) {
	state, conns := fixture.NewState(t, fixture.Cluster()), make(chan net.Conn)
	fixture.RaiseLevel(t, state, feature.LevelNewest)
	p := &publicName{cfg: &Config{UIConnections: conns, Now: time.Now, Log: slog.New(slog.DiscardHandler)}}
	ctx, cancel := context.WithCancel(t.Context())
	var group errgroup.Group
	defer group.Wait()
	defer cancel()
	group.Go(func() error { p.follow(ctx, state); return nil })
	p.serve(ctx, &group, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "page")
		if r.URL.Path == "/stream" {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	}))
	set := func(host string, record *skepv1.HostCertificate) {
		if _, err := state.Update(ctx, func(tx *store.Tx) error {
			settings := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: host}}
			return errors.Join(routes.Settings().Put(tx, rand.Reader, settings), certs.Records().Put(tx, rand.Reader, host, record))
		}); err != nil {
			t.Error(err)
		}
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
	late := time.AfterFunc(time.Second, func() {
		set("admin.test", &skepv1.HostCertificate{Order: &skepv1.HostCertificate_Order{Token: "late"}})
	})
	defer late.Stop()
	want("https://admin.test"+challengePath+"late", "late.")

	chain, key, _ := certs.Placeholder(rand.Reader, "admin.test", time.Now())
	set("admin.test", &skepv1.HostCertificate{Current: &skepv1.HostCertificate_Issued{Chain: chain, Key: key}})
	want("https://admin.test/", "page")
	want("https://other.test/", "unrecognized name")

	resp, err := client.Get("https://admin.test/stream")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	set("other.test", new(skepv1.HostCertificate))
	changed := time.Now()
	if _, _ = io.ReadAll(resp.Body); time.Since(changed) > 0 {
		t.Error("a connection has outlived its name")
	}
}
