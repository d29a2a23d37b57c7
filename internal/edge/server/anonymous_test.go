package server

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/test/bufconn"
)

// limitedClient is a connection to a listener with the limits for anonymous clients.
type limitedClient struct{ net.Conn }

// serveLimited serves a handler that reads the body, and returns a function that connects to it. It needs a bubble.
func serveLimited(t *testing.T, wrap func(http.Handler) http.Handler) (dial func() limitedClient) {
	t.Helper()
	listener, group := bufconn.Listen(2*maxAnonymousBytes), new(errgroup.Group)
	serveListener(t.Context(), group, limitAnonymous(listener), wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	})))
	t.Cleanup(func() { _ = group.Wait() })
	return func() limitedClient {
		conn, err := listener.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		synctest.Wait()
		return limitedClient{conn}
	}
}

func byCookie(next http.Handler) http.Handler {
	return identifying(func(r *http.Request) bool { return r.Header.Get("Cookie") != "" }, next)
}

func (c limitedClient) send(text string) limitedClient {
	_, _ = io.WriteString(c, text)
	synctest.Wait()
	return c
}

// get reports whether a request with a header succeeds.
func (c limitedClient) get(header string) bool {
	resp, err := http.ReadResponse(bufio.NewReader(c.send("GET / HTTP/1.1\r\nHost: skep\r\n"+header+"\r\n\r\n")), nil)
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

func (c limitedClient) isOpen() bool {
	_ = c.SetReadDeadline(time.Now().Add(time.Millisecond))
	defer c.SetReadDeadline(time.Time{})
	_, err := io.Copy(io.Discard, c)
	timeout, ok := errors.AsType[net.Error](err)
	return errors.Is(err, os.ErrDeadlineExceeded) || ok && timeout.Timeout()
}

func padding(size int) string { return "Padding: " + strings.Repeat("x", size) }

func TestOldestAnonymousConnectionIsClosed(t *testing.T) {
	for limit, sent := range map[int]string{maxAnonymous: "", maxAnonymousKiB / 32: "GET / HTTP/1.1\r\n" + padding(32<<10)} {
		synctest.Test(t, func(t *testing.T) {
			dial := serveLimited(t, byCookie)
			user := dial()
			user.get("Cookie: " + padding(8<<10))
			first, second := dial().send(sent), dial().send(sent)
			for range limit - 1 {
				dial().send(sent)
			}
			if first.isOpen() || !second.isOpen() || !user.isOpen() {
				t.Errorf("beyond %d connections, open are the first: %t, the second: %t, the user's: %t",
					limit, first.isOpen(), second.isOpen(), user.isOpen())
			}
			if !dial().get("Cookie: a") {
				t.Error("a new user is locked out")
			}
		})
	}
}

func TestLimitsEndWithIdentification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveLimited(t, byCookie)
		if c := dial(); !c.get(padding(32<<10)) || c.isOpen() {
			t.Error("an anonymous request gets no response, or keeps its connection")
		}
		if dial().get(padding(maxAnonymousBytes)) {
			t.Error("an anonymous client sends large headers")
		}
		slow, user := dial().send("POST / HTTP/1.1\r\nHost: skep\r\nContent-Length: 1\r\n\r\n"), dial()
		user.get("Cookie: a")
		time.Sleep(anonymousTimeout + time.Second)
		if slow.isOpen() {
			t.Error("an anonymous client withholds its body")
		}
		if !user.get(padding(900 << 10)) {
			t.Error("the limits apply to a user")
		}
	})
}

func TestScraperKeepsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scraper := serveLimited(t, limitingEachRequest)()
		for i := range 100 {
			if !scraper.get(padding(1 << 10)) {
				t.Fatalf("scrape %d fails", i)
			}
			time.Sleep(5 * time.Minute)
		}
		if scraper.get(padding(maxAnonymousBytes)) {
			t.Error("a scraper sends large headers")
		}
	})
}

func TestSlowScrapersDoNotLockOutOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveLimited(t, limitingEachRequest)
		var slow []limitedClient
		for range maxScrapes {
			slow = append(slow, dial().send("POST / HTTP/1.1\r\nHost: skep\r\nContent-Length: 1\r\n\r\n"))
		}
		if !dial().get("Accept: */*") || slow[0].isOpen() || !slow[1].isOpen() {
			t.Error("the new scrape has not replaced the oldest")
		}
	})
}

// HTTP/2 sends a repeated header as one byte, so the limit on the connection's bytes does not bound the headers.
func TestCompressedHeadersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, group := bufconn.Listen(maxAnonymousBytes), new(errgroup.Group)
		certificate := selfSigned(t)
		secure := tls.NewListener(limitAnonymous(listener), &tls.Config{Certificates: []tls.Certificate{certificate}, NextProtos: []string{"h2"}})
		serveListener(t.Context(), group, secure, withLimits{http.NotFoundHandler(), maxBrowserHeaderBytes, idleTimeout})
		t.Cleanup(func() { _ = group.Wait() })
		for repeats, wantServed := range map[int]bool{2: true, 250: false} {
			transport := &http.Transport{
				DialContext:     func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true,
			}
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://skep/", nil)
			req.Header["Padding"] = slices.Repeat([]string{strings.Repeat("x", 3000)}, repeats)
			resp, err := transport.RoundTrip(req)
			isServed := err == nil && resp.Body.Close() == nil && resp.ProtoMajor == 2 && resp.StatusCode == http.StatusNotFound
			if isServed != wantServed {
				t.Errorf("%d headers: %v, %v", repeats, resp, err)
			}
			transport.CloseIdleConnections()
		}
	})
}

func selfSigned(t *testing.T) tls.Certificate {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(nil)
	der, err := x509.CreateCertificate(rand.Reader, new(x509.Certificate), new(x509.Certificate), public, key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}
