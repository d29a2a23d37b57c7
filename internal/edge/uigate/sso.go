package uigate

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// attemptCookie holds a sign-in while the browser is at the provider, so that any manager can finish it.
	attemptCookie = "__Host-skep-signin"
	attemptLife   = 10 * time.Minute
	// maxNext bounds the address of the page to return to, which must fit into that cookie.
	maxNext = 1 << 10
)

// oauthError matches the error codes of providers. Their descriptions are not shown: anyone can put one into a URL.
var oauthError = regexp.MustCompile(`^[a-z_]{1,40}$`)

// SSO signs users in with identity providers. Its methods return a nil Refusal on success.
type SSO interface {
	// Providers returns the names of the providers for people.
	Providers() []string
	// Begin returns the URL of the provider at which the browser continues.
	Begin(r *http.Request, a Attempt) (location string, _ *Refusal)
	// Finish takes the provider's redirect. If the person matches several users, the session needs one to be chosen.
	// had is the browser's cookie, whose session ends.
	Finish(r *http.Request, a Attempt, had string) (Session, *Refusal)
	// Users returns the users among which the browser with a cookie may choose.
	Users(cookie string) []User
	// Choose ends the sessions that a cookie has as other users.
	Choose(r *http.Request, u User) *Refusal
}

// User is a user that a person may sign in as.
type User struct {
	Name string
	// Access describes the role and the scope.
	Access  string
	Session Session
}

// Attempt is one sign-in with a provider.
type Attempt struct {
	Provider string
	secret   string
	next     string
}

func (a Attempt) derive(purpose string) string {
	sum := sha256.Sum256([]byte(purpose + "\n" + a.secret))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// State returns the value that ties the provider's redirect to this browser.
func (a Attempt) State() string { return a.derive("state") }

// Nonce returns the value that ties the ID token to this browser.
func (a Attempt) Nonce() string { return a.derive("nonce") }

// Verifier returns the PKCE code verifier.
func (a Attempt) Verifier() string { return a.derive("verifier") }

func (a Attempt) cookie() string {
	return url.Values{"provider": {a.Provider}, "secret": {a.secret}, "next": {a.next}}.Encode()
}

func attemptOf(r *http.Request) Attempt {
	v, _ := url.ParseQuery(CookieOf(r, attemptCookie)) // what is malformed is missing
	return Attempt{Provider: v.Get("provider"), secret: v.Get("secret"), next: nextPage(v.Get("next"))}
}

// nextPage returns target if that is a page of the web UI, and otherwise the overview.
func nextPage(target string) string {
	path, _, _ := strings.Cut(target, "?")
	name, isPage := strings.CutPrefix(path, pages)
	if !isPage || name == "" || strings.ContainsAny(name, `/\.%`) || len(target) > maxNext {
		return pages + "overview"
	}
	return target
}

func (g *team) beginSignIn(w http.ResponseWriter, r *http.Request) {
	a := Attempt{Provider: r.PathValue("provider"), secret: rand.Text(), next: nextPage(r.URL.Query().Get("next"))}
	if site := r.Header.Get("Sec-Fetch-Site"); site == "same-site" || site == "cross-site" { // it could replace a session without a click
		g.show(w, r, g.withSignIn(r, page{Status: http.StatusOK, Title: "Sign in", Next: a.next}))
		return
	}
	location, refusal := g.sso.Begin(r, a)
	if refusal != nil {
		g.refuseSignIn(w, r, a, refusal.page())
		return
	}
	setCookie(w, attemptCookie, a.cookie(), attemptLife)
	w.Header().Set("Cache-Control", "no-store")
	http.Redirect(w, r, location, http.StatusSeeOther)
}

func (g *team) finishSignIn(w http.ResponseWriter, r *http.Request) {
	a, query := attemptOf(r), r.URL.Query()
	if a.secret == "" || subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(a.State())) != 1 {
		g.refuseSignIn(w, r, a, forbidden("This sign-in has expired",
			"It is finished or older than ten minutes, or it began in another browser or tab. Sign in again."))
		return
	}
	setCookie(w, attemptCookie, "", 0)
	if query.Has("error") || query.Get("code") == "" {
		cause := ""
		if code := query.Get("error"); oauthError.MatchString(code) {
			cause = fmt.Sprintf(" (`%s`)", code)
		}
		g.refuseSignIn(w, r, a, forbidden("The provider did not sign you in",
			"You have cancelled, or the provider has refused"+cause+". Try again, or ask an administrator "+
				"to check this application there, and its scopes with `skep sso ls --check`."))
		return
	}
	session, refusal := g.sso.Finish(r, a, CookieOf(r, g.cookie))
	if refusal != nil {
		g.refuseSignIn(w, r, a, refusal.page())
		return
	}
	setCookie(w, g.cookie, session.Cookie, session.Life)
	if _, isChosen := g.backend.Find(session.Cookie); !isChosen {
		continueTo(w, r, "/choose?next="+url.QueryEscape(a.next))
		return
	}
	continueTo(w, r, a.next)
}

func (g *team) refuseSignIn(w http.ResponseWriter, r *http.Request, a Attempt, p page) {
	p.Providers, p.Next = g.sso.Providers(), a.next
	g.show(w, r, p)
}

func (g *team) offerUsers(w http.ResponseWriter, r *http.Request) {
	p := page{
		Status: http.StatusOK, Title: "Choose a user", Text: "Your account matches several users of this swarm.",
		Users: g.sso.Users(CookieOf(r, g.cookie)), Next: nextPage(r.FormValue("next")),
	}
	if len(p.Users) == 0 {
		p.Status, p.Title, p.Text = http.StatusForbidden, "Sign in", ""
		p = g.withSignIn(r, p)
	}
	g.show(w, r, p)
}

func (g *team) chooseUser(w http.ResponseWriter, r *http.Request) {
	all := g.sso.Users(CookieOf(r, g.cookie))
	at := slices.IndexFunc(all, func(u User) bool { return u.Name == r.PostFormValue("user") })
	if at < 0 {
		g.offerUsers(w, r)
		return
	}
	if refusal := g.sso.Choose(r, all[at]); refusal != nil {
		p := refusal.page()
		p.Retry = "/choose"
		g.show(w, r, p)
		return
	}
	setCookie(w, g.cookie, all[at].Session.Cookie, all[at].Session.Life)
	continueTo(w, r, nextPage(r.PostFormValue("next")))
}
