package proxy

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A connection is handed over with the client's address and exactly the client's TLS bytes, and gets no response.
func TestUIHandover(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		handed := make(chan Handover, 1)
		r.opts.HandOver = func(_ net.Conn, h Handover) { handed <- h }
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		r.configure(func(s *Settings) {
			s.UIHost, s.UIServed, s.TrustedProxies, s.ProxyProtocol = "admin.test", true, ranges("10.9.0.0/16"), true
		})
		c := &copyingConn{Conn: r.connect("10.9.0.1", 443)}
		_, err := io.WriteString(c.Conn, "PROXY TCP4 192.0.2.7 192.0.2.1 4000 443\r\n")
		must(t, err)
		if err := tls.Client(c, &tls.Config{ServerName: "Admin.test"}).Handshake(); err == nil || strings.Contains(err.Error(), "remote error") {
			t.Errorf("the router has responded: %v", err)
		}
		if h := <-handed; h.Client.Addr().String() != "192.0.2.7" || !bytes.Equal(h.Received, c.written) {
			t.Errorf("got %d of %d bytes from %s", len(h.Received), len(c.written), h.Client)
		}
		wantStatus(t, "another name", get(r.client(visitor, 2), "https://shop.test/"), http.StatusOK)

		r.Update(Update{Certificates: map[string]*Certificate{challengeProtocol + ":admin.test": certificateFor(t, "admin.test")}})
		if err := r.connectTLS(visitor, "admin.test", challengeProtocol).Handshake(); err != nil || len(handed) > 0 {
			t.Errorf("the router does not answer TLS-ALPN-01 itself: %v", err)
		}
	})
}

// copyingConn keeps what is written.
type copyingConn struct {
	net.Conn

	written []byte
}

func (c *copyingConn) Write(p []byte) (int, error) {
	c.written = append(c.written, p...)
	return c.Conn.Write(p)
}

// No router serves the name itself, even if it has a route and a certificate that cover it.
func TestUINameIsNeverRouted(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "*.example.com")
		for served, plain := range map[bool]int{true: http.StatusPermanentRedirect, false: http.StatusMisdirectedRequest} {
			r.configure(func(s *Settings) {
				s.UIHost, s.UIServed, s.TrustedProxies = "admin.example.com", served, ranges("10.9.0.0/16")
				s.Challenges = map[string]string{"admin.example.com/token": "response"}
			})
			if err := r.connectTLS(visitor, "admin.example.com").Handshake(); !strings.Contains(fmt.Sprint(err), "unrecognized name") {
				t.Errorf("the handshake ends with %v", err)
			}
			const request = "GET / HTTP/1.1\r\nHost: Admin.example.com.\r\n\r\n"
			wantStatus(t, "a sibling's connection", raw(r.connectTLS(visitor, "shop.example.com"), request), http.StatusMisdirectedRequest)
			wantStatus(t, "HTTP", raw(r.connect(visitor, 80), request), plain)
			wantStatus(t, "a proxy that terminates TLS",
				get(r.client("10.9.0.1", 1), "http://admin.example.com/", "X-Forwarded-Proto", "https"), http.StatusMisdirectedRequest)
			if got := get(r.client(visitor, 1), "http://admin.example.com"+challengePath+"token"); got.Body != "response" {
				t.Errorf("the challenge gets %+v", got)
			}
		}
	})
}

func TestHealthWithOnlyTheUI(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.configure(func(s *Settings) { s.UIHost, s.UIServed, s.Networks = "admin.test", true, nil })
		wantStatus(t, "without routes", get(r.client(visitor, 1), "http://admin.test"+healthPath), http.StatusOK)
		r.route("web", Service{}, "shop.test")
		wantStatus(t, "without the network of a route", get(r.client(visitor, 1), "http://admin.test"+healthPath), http.StatusServiceUnavailable)
	})
}

func TestChallengeOverHTTPSWithoutCertificate(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{}, "shop.test")
		r.Update(Update{Certificates: map[string]*Certificate{"shop.test": nil}})
		const url = "https://shop.test" + challengePath + "token"
		if got := get(r.client(visitor, 1), url); !strings.Contains(fmt.Sprint(got.Err), "unrecognized name") {
			t.Errorf("without a challenge, got %+v", got)
		}
		r.configure(func(s *Settings) { s.Challenges = map[string]string{"shop.test/token": "response"} })
		if got := get(r.client(visitor, 1), url); got.Body != "response" {
			t.Errorf("with a challenge, got %+v", got)
		}
	})
}

func TestIdleTrustedProxy(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.configure(func(s *Settings) { s.TrustedProxies = ranges("10.9.0.0/16") })
		c, start := r.connect("10.9.0.1", 80), time.Now()
		wantStatus(t, "the request", raw(c, "GET "+healthPath+" HTTP/1.1\r\nHost: shop.test\r\n\r\n"), http.StatusOK)
		_, _ = io.Copy(io.Discard, c)
		wantElapsed(t, "the idle connection", start, 20*time.Minute)
	})
}
