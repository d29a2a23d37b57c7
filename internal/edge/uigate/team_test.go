package uigate

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// door admits the code "right" and the session "mine".
type door struct{ ended bool }

func (*door) Foreign(host string) string {
	if host == "swarm.example:2378" {
		return ""
	}
	return "This page is not " + host + ": --tlscert"
}

func (*door) Enter(_ context.Context, code, had string) (session, refusal string) {
	if code == "right" || had == "mine" {
		return "mine", ""
	}
	return "", "Ask an administrator for a link."
}

func (d *door) Session(r *http.Request, session string) (authenticated *http.Request, done func(), refusal string) {
	if session != "mine" {
		return nil, nil, "You have no access."
	}
	return r, func() { d.ended = true }, ""
}

func (*door) Leave(context.Context, string) error { return nil }

// TestTeam: who was given a link comes in, and to the pages only.
func TestTeam(t *testing.T) {
	const host = "swarm.example:2378"
	d := new(door)
	g := Team(d, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.URL.RequestURI()+r.Header.Get("Cookie"))
	}))
	ask := func(method, host, path, body string, header ...string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, "https://"+host+path, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		w := httptest.NewRecorder()
		g.ServeHTTP(w, r)
		return w
	}
	for name, c := range map[string]struct {
		got  *httptest.ResponseRecorder
		code int
		want string
	}{
		"another name":        {ask("GET", "evil.example", "/", ""), http.StatusMisdirectedRequest, "--tlscert"},
		"another page writes": {ask("POST", host, "/", "code=right", "Sec-Fetch-Site", "cross-site"), http.StatusForbidden, "Cross-origin"},
		"the code by GET":     {ask("GET", host, "/?code=right", ""), http.StatusOK, "<!doctype html>"},
		"a wrong code":        {ask("POST", host, "/", "code=wrong"), http.StatusForbidden, "Ask an administrator"},
		"no session":          {ask("GET", host, "/skep/v1/ui/overview", ""), http.StatusForbidden, "You have no access."},
		"a long code":         {ask("POST", host, "/", "code="+strings.Repeat("a", 1<<20)), http.StatusForbidden, "Ask an administrator"},
	} {
		if c.got.Code != c.code || !strings.Contains(c.got.Body.String(), c.want) || c.got.Header().Get("Set-Cookie") != "" {
			t.Errorf("%s: %d %s, cookie %q", name, c.got.Code, c.got.Body, c.got.Header().Get("Set-Cookie"))
		}
	}
	in := ask("POST", host, "/", "code=right")
	cookie, rest, _ := strings.Cut(in.Header().Get("Set-Cookie"), "; ")
	if cookie != "__Host-skep=mine" || rest != "Path=/; HttpOnly; Secure; SameSite=Lax" || in.Body.String() != "/skep/v1/ui/overview" {
		t.Fatalf("the link: %s, cookie %s; %s", in.Body, cookie, rest)
	}
	if w := ask("GET", host, "/skep/v1/ui/service?name=a%20b",
		"", "Cookie", cookie); w.Body.String() != "/skep/v1/ui/service?name=a%20b" || !d.ended {
		t.Errorf("a page: %d %s", w.Code, w.Body)
	}
	for _, path := range []string{
		"/containers/json", "/skep/v1/users", "/skep/v1/ui/../users", "/skep/v1/ui/%2e%2e/users", "/v1.44/containers/json",
	} {
		if w := ask("GET", host, path, "", "Cookie", cookie); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}
