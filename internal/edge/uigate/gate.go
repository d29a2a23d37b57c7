package uigate

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Dial connects to the API of a manager.
type Dial = func(context.Context) (net.Conn, error)

// linkLife is how long a link works.
const linkLife = time.Minute

const cookieName = "skep"

// pages is where managers serve the pages.
const pages = "/skep/v1/ui/"

// Gate is a local proxy that serves the web UI to a single user.
type Gate struct {
	host   string // the required Host header
	prefix string // secret path prefix of all pages
	proxy  http.Handler
	rules  rules

	mu      sync.Mutex
	code    string // of the newest link; "" once it was used
	made    time.Time
	used    map[string]bool // codes that were used
	session string          // "" if there is no session
	ended   chan struct{}   // closed when the session ends
}

// New returns a gate for a local address. It reaches managers through dialers, trying the next if one fails.
func New(addr string, dialers []Dial) *Gate {
	g := &Gate{host: addr, prefix: "/" + rand.Text() + "/", used: map[string]bool{}}
	g.rules = rules{renderer: newRenderer(), admit: g.admit, pages: g.prefix, serve: g.serve, leave: g.leave, routes: http.NewServeMux()}
	g.rules.routes.HandleFunc("GET /{$}", g.start)
	g.rules.routes.HandleFunc("POST /{$}", g.enter)
	var current atomic.Int64
	g.proxy = &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "http", "skep", "skep"
			r.Out.URL.Path = pages + strings.TrimPrefix(r.In.URL.Path, g.prefix)
			r.Out.URL.RawPath = ""
			r.Out.Header.Del("Cookie")
			r.Out.Header.Del("Origin") // it was checked here, and the manager has another name
		},
		Transport: &http.Transport{
			DisableCompression: true, IdleConnTimeout: time.Minute,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				var errs []error
				first := current.Load()
				for i := range int64(len(dialers)) {
					at := (first + i) % int64(len(dialers))
					conn, err := dialers[at](ctx)
					if err == nil {
						current.Store(at)
						return conn, nil
					}
					errs = append(errs, err)
				}
				return nil, errors.Join(errs...)
			},
		},
		FlushInterval: -1,
		ErrorHandler:  g.proxyError,
	}
	return g
}

func (g *Gate) proxyError(w http.ResponseWriter, r *http.Request, err error) {
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" && strings.Contains(alert.Error(), "certificate") {
		g.rules.show(w, r, forbidden("You have no access", "The manager does not accept your certificate: "+err.Error()))
		return
	}
	g.rules.show(w, r, page{Status: http.StatusBadGateway, Title: "No manager answers", Text: "No manager answers: " + err.Error()})
}

// Link returns a single-use login link that expires after a minute. It invalidates earlier links.
func (g *Gate) Link() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.code, g.made = rand.Text(), time.Now()
	return "http://" + g.host + "/#" + g.code // browsers do not send the fragment
}

// ServeHTTP implements [http.Handler].
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) { g.rules.ServeHTTP(w, r) }

// admit rejects Host headers other than the gate's local address.
func (g *Gate) admit(r *http.Request) *Refusal {
	_, port, _ := net.SplitHostPort(g.host)
	if r.Host == g.host || r.Host == "localhost:"+port {
		return nil
	}
	return &Refusal{
		Status: http.StatusMisdirectedRequest, Title: "Wrong address",
		Text: "This is http://" + g.host + ", and not " + r.Host +
			". To forward another port of your machine to it, give both the same number with `skep ui --port`.",
	}
}

const openTheLink = "Open the link that skep ui printed. Press Enter there for another one."

func (g *Gate) start(w http.ResponseWriter, r *http.Request) {
	g.rules.show(w, r, page{Status: http.StatusOK, Title: "Sign in", Text: openTheLink})
}

// enter exchanges a code for a session. A reused code has leaked, so it ends the current session.
func (g *Gate) enter(w http.ResponseWriter, r *http.Request) {
	code := r.FormValue("code")
	if code == "" {
		g.rules.show(w, r, forbidden("Sign in", openTheLink))
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.used[code] {
		g.code = ""
		g.endSession()
		g.rules.show(w, r, forbidden("This link was used before",
			"This link was used before, so all web UI sessions have been closed. Press Enter where skep ui runs for another link."))
		return
	}
	if subtle.ConstantTimeCompare([]byte(code), []byte(g.code)) != 1 || time.Since(g.made) > linkLife {
		g.rules.show(w, r, forbidden("This link has expired",
			"This link does not work any more. Press Enter where skep ui runs for another one."))
		return
	}
	g.endSession()
	g.used[code], g.code, g.session, g.ended = true, "", rand.Text(), make(chan struct{})
	//nolint:gosec // without TLS, as it never leaves the machine
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: g.session, Path: g.prefix, HttpOnly: true, SameSite: http.SameSiteStrictMode})
	continueTo(w, r, g.prefix+"overview")
}

// endSession ends the session, if there is one, and its open requests. The caller holds g.mu.
func (g *Gate) endSession() {
	if g.session != "" {
		g.session = ""
		close(g.ended)
	}
}

// inSession reports whether a request belongs to the session. The caller holds g.mu.
func (g *Gate) inSession(r *http.Request) bool {
	cookie, err := r.Cookie(cookieName)
	return err == nil && g.session != "" && subtle.ConstantTimeCompare([]byte(cookie.Value), []byte(g.session)) == 1
}

func (g *Gate) leave(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	if g.inSession(r) {
		g.endSession()
	}
	g.mu.Unlock()
	g.rules.show(w, r, page{
		Status: http.StatusOK, Title: "Signed out", Text: "You have signed out. Press Enter where skep ui runs for another link.",
	})
}

func (g *Gate) serve(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	in, ended := g.inSession(r), g.ended
	g.mu.Unlock()
	if !in {
		g.rules.show(w, r, forbidden("Sign in", openTheLink))
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	go func() {
		select {
		case <-ended:
			cancel()
		case <-ctx.Done():
		}
	}()
	g.proxy.ServeHTTP(w, r.WithContext(ctx))
}
