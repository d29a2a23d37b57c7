package server

import (
	"crypto/rand"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/edge/uigate"
	"github.com/skep-dev/skep/internal/platform/audit"
)

const signInFailed = "You are not signed in"

// Providers implements uigate.SSO.
func (a *browserAuth) Providers() (names []string) {
	if s := a.state(); s != nil {
		for _, p := range signin.Providers().List(s, "") {
			if signin.ForPeople(p) {
				names = append(names, p.GetName())
			}
		}
	}
	return names
}

// provider returns the provider of a sign-in and its redirect URI, unless the client has tried too often.
func (a *browserAuth) provider(r *http.Request, name string) (_ *skepv1.IdentityProvider, redirectURI string, _ *uigate.Refusal) {
	if refusal := a.limit(r); refusal != nil {
		return nil, "", refusal
	}
	s := a.state()
	if s == nil {
		return nil, "", notManager()
	}
	p := signin.Providers().Get(s, name)
	if !signin.ForPeople(p) {
		return nil, "", &uigate.Refusal{
			Status: http.StatusNotFound, Title: signInFailed,
			Text: "This swarm has no such provider. Choose another one, or ask an administrator for a link.",
		}
	}
	return p, routes.UIOrigin(routes.Settings().Get(s)) + signin.CallbackPath(p), nil
}

// Begin implements uigate.SSO.
func (a *browserAuth) Begin(r *http.Request, attempt uigate.Attempt) (location string, _ *uigate.Refusal) {
	p, redirectURI, refusal := a.provider(r, attempt.Provider)
	if refusal != nil {
		return "", refusal
	}
	resp, err := callLeader(r.Context(), a.manager, skepv1.PeopleClient.BeginBrowserSignIn,
		&skepv1.BeginBrowserSignInRequest{Provider: p.GetName()})
	if err != nil {
		return "", refusalOf(signInFailed, err)
	}
	config := oauth2.Config{
		ClientID: p.GetClientId(), Endpoint: oauth2.Endpoint{AuthURL: resp.GetAuthorizationEndpoint()}, RedirectURL: redirectURI,
		Scopes: append([]string{"openid", "email", "profile"}, p.GetScopes()...),
	}
	return config.AuthCodeURL(attempt.State(),
		oauth2.S256ChallengeOption(attempt.Verifier()), oauth2.SetAuthURLParam("nonce", attempt.Nonce())), nil
}

// Finish implements uigate.SSO.
func (a *browserAuth) Finish(r *http.Request, attempt uigate.Attempt, had string) (uigate.Session, *uigate.Refusal) {
	p, redirectURI, refusal := a.provider(r, attempt.Provider)
	if refusal != nil {
		return uigate.Session{}, refusal
	}
	query := r.URL.Query()
	// The code of another provider must not be sent to this one (RFC 9207, and RFC 9700, section 4.4).
	if r.URL.EscapedPath() != signin.CallbackPath(p) || query.Has("iss") && query.Get("iss") != p.GetIssuer() {
		return uigate.Session{}, &uigate.Refusal{
			Status: http.StatusForbidden, Title: signInFailed, Text: "The response is from another provider than you chose. Sign in again.",
		}
	}
	secret := rand.Text()
	resp, err := callLeader(r.Context(), a.manager, skepv1.PeopleClient.FinishBrowserSignIn, &skepv1.FinishBrowserSignInRequest{
		Provider: p.GetName(), Nonce: attempt.Nonce(), Session: users.LinkDigest(secret),
		Code: &skepv1.AuthorizationCode{
			Code: strings.ToValidUTF8(query.Get("code"), "?"), Verifier: attempt.Verifier(), RedirectUri: redirectURI,
		},
	})
	if err != nil {
		a.audit(r, audit.Record{Who: "anonymous", What: "sign in", Outcome: audit.Refused, Reason: err.Error()})
		return uigate.Session{}, refusalOf(signInFailed, err)
	}
	for _, name := range resp.GetUsers() {
		record := audit.Record{Who: users.Who(name, resp.GetIdentity()), What: "sign in", Object: name, Outcome: audit.Done}
		if len(resp.GetUsers()) > 1 {
			record.Change = "offered as one of " + strings.Join(resp.GetUsers(), ", ")
		}
		a.audit(r, record)
	}
	if len(a.Users(had)) > 0 {
		_ = a.endSessions(r, had, "") // otherwise they expire
	}
	cookie := users.LinkText("", secret)
	awaitReplication(r.Context(), func() bool { return len(a.Users(cookie)) > 0 })
	if len(resp.GetUsers()) == 1 {
		cookie = users.LinkText(resp.GetUsers()[0], secret)
	}
	return uigate.Session{Cookie: cookie, Life: resp.GetEnds().AsTime().Sub(a.users.cfg.Now())}, nil
}

// Users implements uigate.SSO.
func (a *browserAuth) Users(cookie string) (choices []uigate.User) {
	s := a.state()
	if s == nil || cookie == "" {
		return nil
	}
	_, secret := users.SplitLinkText(cookie)
	for _, u := range users.Users(s) {
		if u.GetSso() == nil {
			continue
		}
		if session, ok := a.Find(users.LinkText(u.GetName(), secret)); ok {
			choices = append(choices, uigate.User{Name: u.GetName(), Access: describeAccess(u), Session: session})
		}
	}
	return choices
}

// Choose implements uigate.SSO.
func (a *browserAuth) Choose(r *http.Request, u uigate.User) *uigate.Refusal {
	if err := a.endSessions(r, u.Session.Cookie, u.Name); err != nil {
		return refusalOf(signInFailed, err)
	}
	return nil
}

// endSessions ends the sessions that a cookie has from single sign-on, except that of one user.
func (a *browserAuth) endSessions(r *http.Request, cookie, exceptUser string) error {
	_, secret := users.SplitLinkText(cookie)
	_, err := callLeader(r.Context(), a.manager, skepv1.PeopleClient.EndBrowserSession,
		&skepv1.EndBrowserSessionRequest{Session: users.LinkDigest(secret), ExceptUser: exceptUser})
	return err
}

// describeAccess names what a user may do at the web UI's name.
func describeAccess(u *skepv1.User) string {
	role, _ := users.RoleNamed(u.GetRole())
	scope := slices.Clone(u.GetStacks())
	for _, team := range u.GetTeams() {
		scope = append(scope, "team "+team)
	}
	if len(scope) == 0 {
		scope = []string{"the whole swarm"}
	}
	return min(role, users.Operator).String() + " of " + strings.Join(scope, ", ")
}
