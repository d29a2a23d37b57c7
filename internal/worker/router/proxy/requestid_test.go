package proxy

import (
	"bufio"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
)

// wantNewID returns the ID of a response, which must be one that the router has made.
func wantNewID(t *testing.T, what string, got result) string {
	t.Helper()
	id := strings.Join(got.Header.Values(requestIDHeader), ", ")
	if !regexp.MustCompile(`^[0-9a-f]{16}$`).MatchString(id) {
		t.Errorf("%s: status %d, error %v, ID %q", what, got.Status, got.Err, id)
	}
	return id
}

// wantLogged checks that the access log of each service has one line with an ID.
func (r *rig) wantLogged(what, id string, services ...string) {
	r.t.Helper()
	synctest.Wait()
	activity := r.Report().Activity
	for _, service := range services {
		if a := activity[service]; a == nil || strings.Count(string(a.Log), " id="+id) != 1 {
			r.t.Errorf("%s: the access log of %s lacks %s: %+v", what, service, id, a)
		}
	}
}

func TestRequestIDOnEachWayToATask(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set(requestIDHeader, "the task's own")
			echo(w, q)
		})}}, "shop.test")
		used := map[string]bool{}
		for _, q := range []struct{ what, media, body string }{
			{"direct", "text/plain", ""},
			{"transport", "text/plain", strings.Repeat("x", 2*maxShortBody)},
			{"gRPC", "application/grpc", "call"},
		} {
			got := do(c, http.MethodPost, "https://shop.test/", strings.NewReader(q.body), "Content-Type", q.media,
				requestIDHeader, "forged", "X_Request_Id", "forged", "X.Request.Id", "forged")
			id := wantNewID(t, q.what, got)
			wantHeaders(t, q.what, got.seen().Header, requestIDHeader, id, "X_Request_Id", "", "X.Request.Id", "")
			r.wantLogged(q.what, id, "web")
			if used[id] {
				t.Errorf("%s: the ID %s is used again", q.what, id)
			}
			used[id] = true
		}
	})
}

func TestRequestIDOfAnUpgrade(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		received := make(chan string, 1)
		r.route("chat", Service{Tasks: []Task{r.task("chat", 1, func(w http.ResponseWriter, q *http.Request) {
			received <- q.Header.Get(requestIDHeader)
			websocketEcho(w, q)
		})}}, "chat.test")
		conn := r.connectTLS(visitor, "chat.test")
		go io.WriteString(conn, "GET / HTTP/1.1\r\nHost: chat.test\r\nConnection: Upgrade, X-Request-Id\r\nUpgrade: websocket\r\n\r\n")
		got := read(http.ReadResponse(bufio.NewReader(conn), nil))
		wantStatus(t, "the upgrade", got, http.StatusSwitchingProtocols)
		wantHeaders(t, "the upgrade", got.Header, requestIDHeader, <-received)
		r.wantLogged("the upgrade", wantNewID(t, "the upgrade", got), "chat")
	})
}

func TestRequestIDInTheRoutersResponses(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("broken", Service{Tasks: []Task{taskAt("broken", 1)}, Redirects: []string{"www.broken.test"}}, "broken.test")
		r.route("closed", Service{Maintenance: maintained()}, "closed.test")
		r.route("private", Service{Allow: ranges(teammate + "/32")}, "private.test/admin")
		for _, q := range []struct {
			url      string
			status   int
			services []string
		}{
			{"https://broken.test/", http.StatusBadGateway, []string{"broken"}},
			{"https://www.broken.test/", http.StatusPermanentRedirect, []string{"broken"}},
			{"https://closed.test/", http.StatusServiceUnavailable, []string{"closed"}},
			{"https://private.test/admin", http.StatusForbidden, []string{"private"}},
			{"https://private.test/", http.StatusNotFound, nil},
		} {
			got := get(c, q.url)
			wantStatus(t, q.url, got, q.status)
			r.wantLogged(q.url, wantNewID(t, q.url, got), q.services...)
		}
	})
}

func TestRequestIDWithForwardAuth(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("login", sharedServer(r.task("login", 2, func(w http.ResponseWriter, q *http.Request) {
			w.Header().Set(requestIDHeader, "the server's own")
			signIn(w, q)
		})), "login.test")
		auth := &ForwardAuth{Host: "login.test", Path: "/check", Headers: []string{requestIDHeader}}
		r.route("wiki", Service{Authenticate: true, Tasks: []Task{r.task("wiki", 1, echo)}, Auth: auth}, "wiki.test")
		for cookie, status := range map[string]int{"session=anna": http.StatusOK, "session=none": http.StatusFound} {
			got := get(c, "https://wiki.test/", "Cookie", cookie, requestIDHeader, "forged", "X_Request_Id", "forged")
			wantStatus(t, cookie, got, status)
			id := wantNewID(t, cookie, got)
			wantHeaders(t, cookie, got.seen().Header, requestIDHeader, id, "X_Request_Id", "")
			r.wantLogged(cookie, id, "wiki", "login")
		}
	})
}

func TestRequestIDFromATrustedProxy(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		r.configure(func(s *Settings) {
			s.TrustedProxies, s.TrustedHeaders = ranges(visitor+"/32"), []string{"x-forwarded-proto"}
		})
		longest := strings.Repeat("a", maxRequestIDBytes)
		for _, id := range []string{"f058ebd6-02f7-4d3f-942e-904344e8cde5", "Root=1:a_b.c+d/e@f", longest} {
			got := get(c, "https://shop.test/", requestIDHeader, id)
			wantHeaders(t, "the response", got.Header, requestIDHeader, id)
			wantHeaders(t, "the request", got.seen().Header, requestIDHeader, id)
			r.wantLogged(id, id, "web")
		}
		for _, id := range []string{"", longest + "a", "a b", "a\tb", `a"b`, "aéb", "a,b"} {
			got := get(c, "https://shop.test/", requestIDHeader, id)
			wantHeaders(t, id, got.seen().Header, requestIDHeader, wantNewID(t, id, got))
		}
		wantNewID(t, "two IDs", get(c, "https://shop.test/", requestIDHeader, "a", requestIDHeader, "b"))
	})
}

func TestLabelRemovesTheRequestIDFromResponses(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}, Headers: map[string]string{"X-Request-ID": ""}}, "shop.test")
		got := get(r.client(visitor, 2), "https://shop.test/")
		wantHeaders(t, "the response", got.Header, requestIDHeader, "")
		wantNewID(t, "the request", result{Header: got.seen().Header})
	})
}
