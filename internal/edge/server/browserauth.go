package server

import (
	"context"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/uigate"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// replicationWait is how long a new link or session may take to reach this manager's copy of the state.
	replicationWait = 3 * time.Second
	// leaderWait bounds a call to the leader. With replicationWait, it stays below anonymousTimeout.
	leaderWait = 22 * time.Second
	// The limit of each client's links and sign-ins, which take two requests. It is far below the rate at which the leader
	// calls a provider, so that a few clients cannot use that up.
	attemptsPerSecond, attemptBurst = 0.2, 60
)

// browserAuth authenticates the browsers of one listener of the web UI. Links and sessions are stored in the swarm's
// state, so every manager knows them. It implements uigate.Backend and uigate.SSO.
type browserAuth struct {
	*browsers

	// isPublic is set for the listener at the web UI's name. It accepts only sessions that began there, whose role is capped.
	isPublic bool
	limits   *authz.ClientLimits
}

// gate returns the handler of the listener, which passes the requests of valid sessions to next.
func (a *browserAuth) gate(next http.Handler) http.Handler {
	a.limits = authz.NewClientLimits(attemptsPerSecond, attemptBurst)
	var sso uigate.SSO
	cookie := uigate.PortCookie
	if a.isPublic {
		sso, cookie = a, uigate.NameCookie
	}
	hasSession := func(r *http.Request) bool { return a.session(uigate.CookieOf(r, cookie)) != nil }
	return identifying(hasSession, uigate.Team(cookie, a, sso, next))
}

// state returns this manager's copy of the state, or nil if it has none or the swarm has no users.
func (b *browsers) state() *store.Snapshot {
	if k := b.users.known.Load(); k != nil {
		return k.view()
	}
	return nil
}

func notManager() *uigate.Refusal {
	return &uigate.Refusal{
		Status: http.StatusForbidden, Title: "This node cannot sign you in", Temporary: true,
		Text: "This node is not a manager at the moment, or no link has been created yet. Try another manager.",
	}
}

// Admit implements uigate.Backend.
func (a *browserAuth) Admit(r *http.Request) *uigate.Refusal {
	if a.isPublic {
		return a.admitAtName(r)
	}
	if text := a.Foreign(r.Host); text != "" {
		return &uigate.Refusal{Status: http.StatusMisdirectedRequest, Title: "Wrong address", Text: text}
	}
	return nil
}

// session returns the session of a cookie, or nil if this listener does not accept it.
func (a *browserAuth) session(cookie string) *users.BrowserSession {
	s := a.state()
	if s == nil {
		return nil
	}
	session := users.FindBrowserSession(s, cookie, a.users.cfg.Now())
	if session == nil || a.isPublic && !session.Public || !a.isPublic && session.User.GetSso() != nil {
		return nil
	}
	return session
}

// Find implements uigate.Backend.
func (a *browserAuth) Find(cookie string) (_ uigate.Session, ok bool) {
	session := a.session(cookie)
	if session == nil {
		return uigate.Session{}, false
	}
	return uigate.Session{Cookie: cookie, Life: session.Ends.Sub(a.users.cfg.Now()), User: session.User.GetName()}, true
}

// Authenticate implements uigate.Backend. The request is canceled when the session ends or its permissions change.
func (a *browserAuth) Authenticate(r *http.Request, cookie string) (authenticated *http.Request, done func(), _ *uigate.Refusal) {
	state, session := a.state(), a.session(cookie)
	switch {
	case state == nil:
		return nil, nil, notManager()
	case session == nil && cookie == "":
		return nil, nil, &uigate.Refusal{Status: http.StatusForbidden, Title: "Sign in"}
	case session == nil:
		return nil, nil, &uigate.Refusal{Status: http.StatusForbidden, Title: "Sign in", Text: "Your session has expired, or was revoked."}
	}
	person := &skepv1.Person{User: session.User.GetName(), Certificate: session.Digest}
	access, identity, err := users.Identify(state, person)
	if err == nil && !access.Role.Includes(users.Viewer) {
		err = model.Errorf(model.Denied, "user %s has the role %s, which cannot use the web UI", person.GetUser(), access.Role)
	}
	if err != nil {
		return nil, nil, refusalOf("You have no access", err)
	}
	s := &stream{rights: func() (rights, error) {
		if a.state() != nil && (a.session(cookie) == nil || a.Admit(r) != nil) {
			return rights{}, model.Errorf(model.Denied, "the session has ended")
		}
		return a.users.rights(person)
	}}
	who := authz.User{Name: person.GetUser(), Identity: identity, Certificate: session.Digest, Ends: session.Ends, Access: access}
	ctx, cancel := context.WithCancel(authz.WithSession(r.Context(), who))
	revoked, unwatch := a.users.streams.watch(s, rightsOf(state, access), who.Ends.Sub(a.users.cfg.Now()))
	context.AfterFunc(revoked, cancel)
	return r.WithContext(authz.WithRevoked(ctx, revoked)), func() {
		unwatch()
		cancel()
	}, nil
}

// SignOut implements uigate.Backend.
func (a *browserAuth) SignOut(r *http.Request, cookie string) *uigate.Refusal {
	state, session := a.state(), a.session(cookie)
	if state == nil {
		return notManager()
	}
	if session == nil {
		return nil
	}
	u := session.User
	identity := users.SessionOf(state, u, session.Digest).GetIdentity()
	var err error
	if u.GetSso() == nil {
		err = a.revokeLink(r.Context(), u)
	} else {
		err = a.endSessions(r, cookie, "")
	}
	if err != nil {
		return refusalOf("You are still signed in", err)
	}
	a.audit(r, audit.Record{
		Who: users.Who(u.GetName(), identity), Role: u.GetRole(), What: "sign out", Object: u.GetName(), Outcome: audit.Done,
	})
	return nil
}

// limit refuses a request of a client that has sent too many which need no session.
func (a *browserAuth) limit(r *http.Request) *uigate.Refusal {
	if a.limits.Allow(r.RemoteAddr, time.Now()) {
		return nil
	}
	return &uigate.Refusal{
		Status: http.StatusTooManyRequests, Title: "Too many attempts", Temporary: true,
		Text: "There were too many attempts to sign in from your address. Wait for a minute.",
	}
}

func (a *browserAuth) audit(r *http.Request, record audit.Record) {
	if a.users.cfg.Audit != nil {
		record.From = r.RemoteAddr
		a.users.cfg.Audit.Add(record)
	}
}

// awaitReplication waits until a recent write of the leader has reached this manager, and reports whether it has.
func awaitReplication(ctx context.Context, hasArrived func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, replicationWait)
	defer cancel()
	for !hasArrived() {
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return false
		}
	}
	return true
}

// callLeader calls a method of the service People.
func callLeader[Req, Resp any](
	ctx context.Context, manager cluster.Manager,
	method func(skepv1.PeopleClient, context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, _ error) {
	leader, err := cluster.Client(manager, skepv1.NewPeopleClient)
	if err != nil {
		return resp, err
	}
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	resp, err = method(leader, ctx, req)
	if err != nil {
		return resp, wire.FromStatus(err)
	}
	return resp, nil
}

// refusalOf turns an error into a page. Anyone may read it, so it has no details of a failure in the swarm.
func refusalOf(title string, err error) *uigate.Refusal {
	text, kind := err.Error()+".", model.KindOf(err)
	text = strings.ToUpper(text[:1]) + text[1:]
	if kind == model.Denied || kind == model.NotFound {
		return &uigate.Refusal{Status: http.StatusForbidden, Title: title, Text: text}
	}
	if kind != model.Precondition {
		text = "The swarm cannot accept changes at the moment. Try again, or have an administrator run `skep status`."
	}
	return &uigate.Refusal{Status: http.StatusServiceUnavailable, Title: title, Text: text, Temporary: true}
}
