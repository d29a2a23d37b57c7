package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// challengePath precedes the token of an HTTP-01 challenge (RFC 8555).
	challengePath = "/.well-known/acme-challenge/"
	// challengeWait is how long a challenge may take to reach this manager's copy of the state.
	challengeWait = 2 * time.Second
	// publicIdleTimeout exceeds the time for which load balancers keep a connection, like the router's for trusted proxies.
	publicIdleTimeout = 20 * time.Minute
)

// publicName terminates TLS for the name of the web UI, on the connections that the node's router hands over.
type publicName struct {
	cfg *Config
	// known is nil unless this node is a manager and the web UI has a name.
	known atomic.Pointer[knownName]

	mu    sync.Mutex
	conns map[*publicConn]bool
}

// knownName is the name of the web UI according to one snapshot of the state.
type knownName struct {
	host string
	// certificate is nil while there is none. It is self-signed during the first order.
	certificate *tls.Certificate
	// issued is set if certificate is from an authority. Until then, only challenges are served.
	issued bool
	// proxies are the address ranges of the trusted proxies.
	proxies []netip.Prefix
	// ordering is set during an order, and challenges has the response to its HTTP-01 challenge by HOST/TOKEN.
	ordering   bool
	challenges map[string]string
}

// follow keeps up with the name and its certificate in a manager's state until ctx ends.
func (p *publicName) follow(ctx context.Context, state replica.State) {
	defer p.setKnown(nil)
	at := state.Follow()
	for relevant := true; ; {
		if relevant {
			p.setKnown(p.read(at.Snapshot()))
		}
		events, reset, err := at.Next(ctx)
		if err != nil {
			return
		}
		relevant = reset || slices.ContainsFunc(events, p.concerns)
	}
}

// concerns reports whether an event changes the settings, or the certificate of the known name.
func (p *publicName) concerns(e model.Event) bool {
	r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
	k := p.known.Load()
	return routes.ChangesSettings(e) || k != nil && r.GetKind() == model.HTTPSCertificateKind && certs.HostOf(r) == k.host
}

// read returns nil if the web UI is not served.
func (p *publicName) read(s *store.Snapshot) *knownName {
	settings := routes.Settings().Get(s)
	c, served := routes.ServedUI(settings)
	if !served {
		return nil
	}
	record := certs.Read(s, c).Record
	k := &knownName{host: c.Host, ordering: record.GetOrder() != nil, proxies: prefixes(settings.GetTrustedProxies())}
	k.challenges = certs.HTTPResponses(s, []routes.ServedHost{c})
	chain, key := record.GetCurrent().GetChain(), record.GetCurrent().GetKey()
	k.issued = len(chain) > 0
	if !k.issued {
		if !k.ordering {
			return k
		}
		chain, key, _ = certs.Placeholder(rand.Reader, c.Host, p.cfg.Now()) // after an error, X509KeyPair fails too
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		p.cfg.Log.Error("the certificate of the web UI cannot be used", slog.String("host", c.Host), slog.Any("error", err))
		return k
	}
	k.certificate = &pair
	return k
}

// setKnown applies a new state. The connections for a name end with it.
func (p *publicName) setKnown(k *knownName) {
	former := p.known.Swap(k)
	if former == nil || k != nil && k.host == former.host {
		return
	}
	p.mu.Lock()
	conns := p.conns
	p.conns = nil
	p.mu.Unlock()
	for c := range conns {
		_ = c.Close()
	}
}

// serve serves the connections from the router until ctx ends.
func (p *publicName) serve(ctx context.Context, group *errgroup.Group, handler http.Handler) {
	if p.cfg.UIConnections == nil {
		return
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"},
		// Unlike GetCertificate, this also runs for a resumed session.
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if p.certificate(hello) == nil { // the handshake fails with the alert unrecognized_name
				return &tls.Config{MinVersion: tls.VersionTLS12, SessionTicketsDisabled: true}, nil
			}
			return nil, nil
		},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) { return p.certificate(hello), nil },
	}
	listen := tls.NewListener(limitAnonymousByAddress(&publicListener{name: p, closed: make(chan struct{})}, p.isProxy), config)
	serveListener(ctx, group, listen, withLimits{p.answeringChallenges(handler), maxBrowserHeaderBytes, publicIdleTimeout})
}

func (p *publicName) isProxy(addr netip.Addr) bool {
	k := p.known.Load()
	return k != nil && containsAddress(k.proxies, addr)
}

// certificate returns nil unless a client asks for the name, and that has a certificate.
func (p *publicName) certificate(hello *tls.ClientHelloInfo) *tls.Certificate {
	if k := p.known.Load(); k != nil && strings.EqualFold(hello.ServerName, k.host) {
		return k.certificate
	}
	return nil
}

// answeringChallenges answers the HTTP-01 challenges that a proxy has redirected to HTTPS, for any client. It serves
// nothing else with the self-signed certificate, so that users do not learn to sign in past a warning.
func (p *publicName) answeringChallenges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch k := p.known.Load(); {
		case strings.HasPrefix(r.URL.Path, challengePath):
			anonymously(p.answerChallenge).ServeHTTP(w, r)
		case k != nil && !k.issued:
			anonymously(refuseWithoutCertificate).ServeHTTP(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func anonymously(handler http.HandlerFunc) http.Handler {
	return identifying(func(*http.Request) bool { return false }, handler)
}

func refuseWithoutCertificate(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "The web UI has no certificate yet. Try again in a minute, or ask an administrator, to whom `skep ui serve` shows why.",
		http.StatusServiceUnavailable)
}

func (p *publicName) answerChallenge(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), challengeWait)
	defer cancel()
	for k := p.known.Load(); k != nil && k.ordering; k = p.known.Load() {
		if response, ok := k.challenges[k.host+"/"+strings.TrimPrefix(r.URL.Path, challengePath)]; ok {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			_, _ = io.WriteString(w, response) // fails only if the client is gone
			return
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			break
		}
	}
	http.NotFound(w, r)
}

// publicListener accepts the connections from the router.
type publicListener struct {
	name   *publicName
	closed chan struct{}
	once   sync.Once
}

// Accept waits for the next connection.
func (l *publicListener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	case conn := <-l.name.cfg.UIConnections:
		p := l.name
		c := &publicConn{Conn: conn, name: p}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.conns == nil {
			p.conns = map[*publicConn]bool{}
		}
		p.conns[c] = true
		return c, nil
	}
}

// Close makes Accept fail.
func (l *publicListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the zero address, because the router owns the port.
func (*publicListener) Addr() net.Addr { return new(net.TCPAddr) }

// publicConn is a connection that its publicName tracks.
type publicConn struct {
	net.Conn

	name *publicName
}

// Close closes the connection.
func (c *publicConn) Close() error {
	c.name.mu.Lock()
	delete(c.name.conns, c)
	c.name.mu.Unlock()
	return c.Conn.Close()
}
