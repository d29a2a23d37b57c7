package uigate

import (
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/access/users"
)

// The cookies that hold a browser's session. The __Host- prefix makes browsers accept them only from this host and send
// them only over TLS. They have different names, because all ports of a host share their cookies.
const (
	PortCookie = "__Host-skep"
	NameCookie = "__Host-skep-session"
)

// Session is the value of a browser's cookie, and its remaining lifetime.
type Session struct {
	Cookie string
	Life   time.Duration
	// User is set by Backend.Find.
	User string
}

// Backend authenticates the users of a team gate. Its methods return a nil Refusal on success.
type Backend interface {
	// Admit checks the Host header and the client's address.
	Admit(r *http.Request) *Refusal
	// Find returns the session of a cookie. ok is false if it is not valid.
	Find(cookie string) (s Session, ok bool)
	// OpenLink exchanges a link's code for a session. had is the browser's cookie, or "". With a refusal, it may
	// return a session that exists only if the request has taken effect after all.
	OpenLink(r *http.Request, code, had string) (Session, *Refusal)
	// RevokeLink revokes the link with a code, and its session.
	RevokeLink(r *http.Request, code string) *Refusal
	// Authenticate returns r as a request of the cookie's user, and a function to call after the response.
	Authenticate(r *http.Request, cookie string) (authenticated *http.Request, done func(), _ *Refusal)
	// SignOut ends a session, and its link if it has one. A session that has already ended is no error.
	SignOut(r *http.Request, cookie string) *Refusal
}

// team is a gate for all users of a swarm.
type team struct {
	rules

	cookie  string
	backend Backend
	sso     SSO // nil if the gate has only links
	next    http.Handler
}

// Team returns a gate for all users who have a link or, unless sso is nil, an identity provider. It keeps their
// sessions in the cookie with a name. Web UI requests go to next.
func Team(cookie string, backend Backend, sso SSO, next http.Handler) http.Handler {
	g := &team{cookie: cookie, backend: backend, sso: sso, next: next}
	g.rules = rules{
		renderer: newRenderer(), admit: backend.Admit, pages: pages, serve: g.servePages, leave: g.signOut, routes: http.NewServeMux(),
	}
	g.routes.HandleFunc("GET /{$}", g.start)
	g.routes.HandleFunc("POST /{$}", g.openLink)
	g.routes.HandleFunc("POST /revoke", g.revokeLink)
	if sso != nil {
		g.routes.HandleFunc("GET /signin/{provider}", g.beginSignIn)
		g.routes.HandleFunc("GET /callback/{issuer}", g.finishSignIn)
		g.routes.HandleFunc("GET /choose", g.offerUsers)
		g.routes.HandleFunc("POST /choose", g.chooseUser)
	}
	return g
}

// withSignIn adds the ways to sign in to a page.
func (g *team) withSignIn(r *http.Request, p page) page {
	if g.sso != nil {
		p.Providers = g.sso.Providers()
	}
	advice := "Ask an administrator for a link, and open it in this browser."
	switch {
	case len(p.Providers) > 0 && wantsHTML(r):
		advice = "Sign in with your account, or open a link from an administrator."
	case len(p.Providers) > 0:
		advice = "Reload the page to sign in."
	}
	if p.Text != "" {
		p.Text += " "
	}
	p.Text += advice
	return p
}

func (g *team) start(w http.ResponseWriter, r *http.Request) {
	_, isSignedIn := g.backend.Find(CookieOf(r, g.cookie))
	g.show(w, r, g.withSignIn(r, page{Status: http.StatusOK, Title: "Sign in", SignedIn: isSignedIn}))
}

func (g *team) openLink(w http.ResponseWriter, r *http.Request) {
	code := r.PostFormValue("code")
	had, isSignedIn := g.backend.Find(CookieOf(r, g.cookie))
	user, _ := users.SplitLinkText(code)
	switch {
	case code == "" && isSignedIn:
		setCookie(w, g.cookie, had.Cookie, had.Life)
		continueTo(w, r, pages+"overview")
		return
	case code == "":
		g.show(w, r, g.withSignIn(r, forbidden("Sign in", "")))
		return
	case isSignedIn && !strings.EqualFold(user, had.User) && wantsHTML(r) && r.PostFormValue("replace") == "":
		// Any site can send the browser to a link of its own.
		g.show(w, r, page{
			Status: http.StatusOK, Title: "You are already signed in", OtherLink: code, Continue: pages + "overview",
			Text: "This browser is signed in as " + had.User + ". Opening another link replaces that session. Do so only if you expected the link.",
		})
		return
	}
	session, refusal := g.backend.OpenLink(r, code, CookieOf(r, g.cookie))
	if refusal == nil || session.Cookie != "" && !isSignedIn {
		setCookie(w, g.cookie, session.Cookie, session.Life)
	}
	if refusal != nil {
		g.refuseLink(w, r, refusal, code)
		return
	}
	continueTo(w, r, pages+"overview")
}

func (g *team) refuseLink(w http.ResponseWriter, r *http.Request, refusal *Refusal, code string) {
	p := refusal.page()
	switch {
	case refusal.UsedLink:
		p.UsedLink = code
	case refusal.Temporary:
		p.Text += " Open the link again in a moment."
	case g.sso != nil:
		p.Providers = g.sso.Providers()
	}
	g.show(w, r, p)
}

func (g *team) revokeLink(w http.ResponseWriter, r *http.Request) {
	code := r.PostFormValue("code")
	if refusal := g.backend.RevokeLink(r, code); refusal != nil {
		g.refuseLink(w, r, refusal, code)
		return
	}
	g.show(w, r, page{
		Status: http.StatusOK, Title: "The link is revoked",
		Text: "The browser that had opened it is signed out. Ask an administrator for a new link. " +
			"If someone else may have used it, the audit log shows what was changed.",
	})
}

func (g *team) signOut(w http.ResponseWriter, r *http.Request) {
	if refusal := g.backend.SignOut(r, CookieOf(r, g.cookie)); refusal != nil {
		p := refusal.page()
		p.Title, p.Text, p.Retry = "You are still signed in", "You are still signed in. "+p.Text, pages+"overview"
		g.show(w, r, p)
		return
	}
	setCookie(w, g.cookie, "", 0)
	g.show(w, r, g.withSignIn(r, page{Status: http.StatusOK, Title: "Signed out", Text: "You have signed out."}))
}

func (g *team) servePages(w http.ResponseWriter, r *http.Request) {
	cookie := CookieOf(r, g.cookie)
	authenticated, done, refusal := g.backend.Authenticate(r, cookie)
	if refusal == nil {
		defer done()
		authenticated.Header.Del("Cookie")
		g.next.ServeHTTP(w, authenticated)
		return
	}
	p, here := refusal.page(), pages+"overview"
	if r.Method == http.MethodGet {
		here = r.URL.RequestURI()
	}
	if refusal.Temporary {
		p.Retry = here
	} else {
		p.Next = here
		p = g.withSignIn(r, p)
	}
	g.show(w, r, p)
}

// setCookie sets a cookie, or deletes it if life is zero. It is Lax, because users share links to pages, and providers
// redirect here. Following a link changes nothing.
func setCookie(w http.ResponseWriter, name, value string, life time.Duration) {
	maxAge := -1
	if life > 0 {
		maxAge = int(life.Seconds()) + 1
	}
	http.SetCookie(w, &http.Cookie{
		Name: name, Value: value, Path: "/", MaxAge: maxAge, Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	})
}

// CookieOf returns the value of a request's cookie, or "".
func CookieOf(r *http.Request, name string) string {
	cookie, err := r.Cookie(name)
	if err != nil {
		return ""
	}
	return cookie.Value
}
