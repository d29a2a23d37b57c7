package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// signIn admits the client with the cookie "session=anna". Others get their check back.
func signIn(w http.ResponseWriter, q *http.Request) {
	w.Header().Set("Set-Cookie", "renewed=1")
	if q.Header.Get("Cookie") != "session=anna" {
		w.Header().Set("Location", "/start?to=a")
		w.WriteHeader(http.StatusFound)
		echo(w, q)
		return
	}
	w.Header().Set("Remote-User", "anna")
	w.Header().Set("Unlisted", "1")
}

func sharedServer(tasks ...Task) Service {
	return Service{AuthServer: true, SessionCookies: []string{"session"}, Tasks: tasks}
}

// protect serves wiki.test behind login.test.
func (r *rig) protect(app http.HandlerFunc, paths ...string) Task {
	task := r.task("wiki", 1, app)
	r.route("login", sharedServer(r.task("login", 2, signIn)), "login.test/auth")
	r.route("wiki", Service{Tenant: "wiki", Authenticate: true, Tasks: []Task{task}, Auth: &ForwardAuth{
		Host: "login.test", Path: "/auth/check", Query: "group=a", Headers: []string{"remote-user", "Remote_Groups"}, Paths: paths,
	}}, "wiki.test")
	return task
}

func TestCheckDescribesTheRequest(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		app := r.protect(echo)
		r.configure(func(s *Settings) { s.TrustedProxies = ranges(visitor + "/32") })
		headers := []string{"X-Forwarded-For", "10.0.0.1, 192.0.2.7", "Authorization", "Bearer x", "User-Agent", "test"}
		for name := range strings.FieldsSeq(`X-Forwarded-Host X-Forwarded-Uri X_Forwarded_Uri X-Forwarded-Method X-Forwarded-Prefix
			Forwarded X-Original-URL X.Original.Method Remote-User If-None-Match`) {
			headers = append(headers, name, "forged")
		}
		got := do(c, http.MethodPost, "https://WIKI.test.:444/a%2Fb?c", strings.NewReader("body"), headers...)
		wantStatus(t, "without a session", got, http.StatusFound)
		want := seen{Host: "login.test", URI: "/auth/check?group=a", Proto: "HTTP/1.1", Header: http.Header{
			"Authorization": {"Bearer x"}, "User-Agent": {"test"}, "X-Forwarded-For": {"192.0.2.7"}, "X-Real-Ip": {"192.0.2.7"},
			"X-Forwarded-Host": {"wiki.test"}, "X-Forwarded-Port": {"443"}, "X-Forwarded-Proto": {"https"},
			"X-Forwarded-Method": {"POST"}, "X-Forwarded-Uri": {"/a%2Fb?c"}, requestIDHeader: got.Header[requestIDHeader],
		}}
		if d := cmp.Diff(want, got.seen()); d != "" {
			t.Error(d)
		}
		wantHeaders(t, "the refusal", got.Header, "Location", "https://login.test/start?to=a", "Set-Cookie", "renewed=1")
		wantStatus(t, "HEAD", do(c, http.MethodHead, "https://wiki.test/", nil), http.StatusFound)
		if r.dialed(app) > 0 {
			t.Error("a refused request reached the application")
		}
	})
}

func TestIdentityCannotBeForged(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.protect(func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set("Set-Cookie", "app=1")
			echo(w, q)
		}, "/admin")
		headers := []string{"Cookie", "session=anna"}
		for name := range strings.FieldsSeq("Remote-User REMOTE_USER remote.user Remote~User Remote-Groups Remote_Groups X-Rewrite-URL") {
			headers = append(headers, name, "forged")
		}
		for _, want := range []struct{ path, user, cookies string }{{"/admin", "anna", "renewed=1, app=1"}, {"/open", "", "app=1"}} {
			got := do(c, http.MethodPut, "https://wiki.test"+want.path, strings.NewReader(strings.Repeat("x", 1<<20)), headers...)
			if got.seen().Body != 1<<20 || strings.Contains(got.Body, "forged") {
				t.Errorf("%s: %+v", want.path, got)
			}
			wantHeaders(t, want.path, got.seen().Header, "Remote-User", want.user, "Unlisted", "")
			wantHeaders(t, want.path, got.Header, "Set-Cookie", want.cookies, "Remote-User", "")
		}
	})
}

func TestIdentityIgnoresConnectionAndTrailers(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.protect(func(w http.ResponseWriter, q *http.Request) {
			_, _ = io.Copy(io.Discard, q.Body)
			fmt.Fprint(w, q.Header["Remote-User"], q.Trailer)
		})
		got := raw(r.connectTLS(visitor, "wiki.test"), "POST / HTTP/1.1\r\nHost: wiki.test\r\nCookie: session=anna\r\nConnection: Remote-User\r\n"+
			"Trailer: Remote-User\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nRemote-User: forged\r\n\r\n")
		if got.Body != "[anna] map[]" {
			t.Errorf("%+v", got)
		}
	})
}

func TestEverySpellingOfAPathIsChecked(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.protect(echo, "/admin")
		for status, paths := range map[int]string{
			http.StatusFound:      `/admin /admin/ //admin /ADMIN /%61dmin /admin;x /admin%2Fx /\admin /;x/admin /;a%2Fb/admin /;a\b/admin https://wiki.test/admin`,
			http.StatusBadRequest: `/a/../admin /a/%2e%2e/admin /a/..;/admin /./admin /admin%00`,
			http.StatusOK:         `/ /administer /a/admin`,
		} {
			for path := range strings.FieldsSeq(paths) {
				wantStatus(t, path, raw(r.connectTLS(visitor, "wiki.test"), "GET "+path+" HTTP/1.1\r\nHost: wiki.test\r\n\r\n"), status)
			}
		}
	})
}

func TestWebsocketIsChecked(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.protect(func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set("Upgrade", "websocket")
			w.Header().Set("User", q.Header.Get("Remote-User"))
			w.WriteHeader(http.StatusSwitchingProtocols)
		})
		const head = "GET / HTTP/1.1\r\nHost: wiki.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
		wantStatus(t, "without a session", raw(r.connectTLS(visitor, "wiki.test"), head+"\r\n"), http.StatusFound)
		got := raw(r.connectTLS(visitor, "wiki.test"), head+"Cookie: session=anna\r\n\r\n")
		wantStatus(t, "with a session", got, http.StatusSwitchingProtocols)
		wantHeaders(t, "the upgrade", got.Header, "User", "anna", "Set-Cookie", "renewed=1")
	})
}

func TestForwardAuthFailsClosed(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		app, admits := r.protect(echo), r.task("admits", 3, echo)
		r.route("home", Service{Tasks: []Task{admits}}, "login.test")
		server := sharedServer
		for _, test := range []struct {
			name   string
			server Service
			after  time.Duration
		}{
			{"no task", server(), checkTimeout},
			{"refused connection", server(taskAt("deaf", 4)), 0},
			{"crash", server(r.task("crash", 5, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })), 0},
			{"silence", server(r.task("slow", 6, func(http.ResponseWriter, *http.Request) { time.Sleep(time.Minute) })), checkTimeout},
			{"cut off", server(r.task("cut", 7, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9") })), 0},
			{"not a server", Service{Tasks: []Task{admits}}, 0},
			{"not shared", Service{AuthServer: true, Tasks: []Task{admits}}, 0},
			{"another team's", Service{AuthServer: true, Tenant: "shop", Tasks: []Task{admits}}, 0},
			{"guarded", Service{AuthServer: true, Tenant: "wiki", Allow: ranges("10.0.0.0/8"), Tasks: []Task{admits}}, 0},
			{"loop", Service{AuthServer: true, Tenant: "wiki", Auth: &ForwardAuth{Host: "login.test", Path: "/auth"}, Tasks: []Task{admits}}, 0},
		} {
			r.route("login", test.server, "login.test/auth")
			start := time.Now()
			wantStatus(t, test.name, get(c, "https://wiki.test/"), http.StatusServiceUnavailable)
			wantElapsed(t, test.name, start, test.after)
		}
		synctest.Wait()
		// The failures are the server's, and must not fail a rollout of the application.
		if got := r.Responses(map[string]bool{"login": false, "wiki": false}); len(got) != 1 || got[0].ServiceID != "login" || got[0].Failures != 0b1111 {
			t.Errorf("recorded responses: %+v", got)
		}
		if busy := r.Report().Busy; len(busy) > 0 {
			t.Errorf("checks are still in flight to %v", busy)
		}
		for _, id := range []string{"login", "home"} {
			r.Update(Update{Services: map[string]*Service{id: nil}})
			wantStatus(t, "after the removal of "+id, get(c, "https://wiki.test/"), http.StatusServiceUnavailable)
		}
		if r.dialed(app)+r.dialed(admits) > 0 {
			t.Error("the application or an unusable server got a request")
		}
		r.route("login", Service{AuthServer: true, Tenant: "wiki", Protocol: H2C, Tasks: []Task{taskAt("deaf", 4), admits}}, "login.test/auth")
		for range 10 {
			wantStatus(t, "one of two tasks works", do(c, http.MethodPost, "https://wiki.test/", strings.NewReader("a")), http.StatusOK)
		}
	})
}

func TestTasksGetNoSession(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.protect(echo)
		other := []Task{r.task("other", 3, echo)}
		r.route("open", Service{Tasks: other}, "open.test")
		r.route("rival", Service{AuthServer: true, Tenant: "shop", SessionCookies: []string{"cart"}, Tasks: other}, "rival.test")
		got := do(c, http.MethodGet, "https://wiki.test/", nil, "Cookie", "session=anna")
		wantHeaders(t, "the protected site", got.seen().Header, "Remote-User", "anna", "Cookie", "")
		for _, host := range []string{"open.test", "rival.test"} {
			got := do(c, http.MethodGet, "https://"+host+"/", nil, "Cookie", "session=anna; cart=1; session_1=x; theme=dark")
			wantHeaders(t, host, got.seen().Header, "Cookie", "cart=1; theme=dark")
		}
	})
}

func TestRulesOfTheServerSeeEverySpelling(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.protect(echo)
		r.route("login", sharedServer(r.task("rules", 3, func(w http.ResponseWriter, q *http.Request) {
			if strings.HasPrefix(q.Header.Get("X-Forwarded-Uri"), "/admin/") {
				w.WriteHeader(http.StatusForbidden)
			}
		})), "login.test/auth")
		for status, paths := range map[int]string{
			http.StatusForbidden: `/admin/ //admin/ /%61dmin/x /admin;x/ /admin%2Fx /\admin/x /;x/admin/ /;a%2Fb/admin/x`,
			http.StatusOK:        `/ //a /a%20b /a%2Fadmin/`,
		} {
			for path := range strings.FieldsSeq(paths) {
				wantStatus(t, path, raw(r.connectTLS(visitor, "wiki.test"), "GET "+path+" HTTP/1.1\r\nHost: wiki.test\r\n\r\n"), status)
			}
		}
	})
}

func TestTaskGetsTheCheckedRequest(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.protect(func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set("Cache-Control", "public, max-age=60")
			echo(w, q)
		})
		r.configure(func(s *Settings) { s.TrustedProxies = ranges(visitor + "/32") })
		got := do(c, http.MethodGet, "https://wiki.test/", nil, "Cookie", "session=anna", "X-Forwarded-Host", "b.test", "X-Forwarded-Uri", "/b")
		wantHeaders(t, "the request", got.seen().Header, "X-Forwarded-Host", "wiki.test", "X-Forwarded-Uri", "")
		wantHeaders(t, "the response with a session", got.Header, "Cache-Control", "no-store")
	})
}
