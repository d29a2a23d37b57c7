package uigate

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// request asks a gate for something, as a browser does.
func request(g *Gate, method, host, path, body string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "http://"+host+path, strings.NewReader(body))
	if body != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	g.ServeHTTP(w, r)
	return w
}

func codeOf(link string) string {
	_, code, _ := strings.Cut(link, "#")
	return "code=" + url.QueryEscape(code)
}

const here = "127.0.0.1:7000"

// TestGate: only who has the link comes in, once, and only the pages are carried, by the manager that lives.
func TestGate(t *testing.T) {
	manager := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.URL.String()+r.Header.Get("Cookie"))
	}))
	defer manager.Close()
	dead := func(context.Context) (net.Conn, error) { return nil, errors.New("no route to host") }
	alive := func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", manager.Listener.Addr().String())
	}
	g := New(here, []Dial{dead, alive})
	first := codeOf(g.Link())
	if w := request(g, "POST", here, "/", first, "Sec-Fetch-Site", "same-site"); w.Code != http.StatusForbidden {
		t.Errorf("a page on another port comes in: %d", w.Code)
	}
	if w := request(g, "GET", "evil.example:7000", "/", ""); w.Code != http.StatusMisdirectedRequest ||
		!strings.Contains(w.Body.String(), "--port") {
		t.Errorf("another host name: %d %s", w.Code, w.Body)
	}
	if w := request(g, "GET", here, "/", ""); !strings.Contains(w.Header().Get("Cache-Control"), "no-transform") {
		t.Errorf("a proxy may rewrite the gate's pages: %v", w.Header())
	}
	w := request(g, "POST", here, "/", first)
	page, cookie := w.Body.String(), w.Header().Get("Set-Cookie")
	if w.Code != http.StatusOK || !strings.Contains(cookie, "HttpOnly; SameSite=Strict") {
		t.Fatalf("the link: %d %s, cookie %q", w.Code, page, cookie)
	}
	cookie, _, _ = strings.Cut(cookie, ";")
	if w := request(g, "GET", here, page+"?name=a%20b", "", "Cookie", cookie); w.Body.String() != "/skep/v1/ui/overview?name=a%20b" {
		t.Errorf("the manager was asked for %s", w.Body)
	}
	if w := request(g, "GET", here, strings.Replace(page, "overview", "../../../containers/json", 1), "",
		"Cookie", cookie); strings.HasPrefix(w.Body.String(), "/containers") {
		t.Errorf("more than the pages can be reached: %s", w.Body)
	}
	for _, wrong := range []string{"", "overview/", "stack/shop"} {
		w := request(g, "GET", here, strings.Replace(page, "overview", wrong, 1), "", "Cookie", cookie, "Accept", "text/html")
		if w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), "Page not found") {
			t.Errorf("the path %q: %d %s", wrong, w.Code, w.Body)
		}
	}
	if w := request(g, "GET", here, page, ""); w.Code != http.StatusForbidden {
		t.Errorf("without a cookie: %d", w.Code)
	}
	if w := request(g, "POST", here, "/", first); w.Code != http.StatusForbidden {
		t.Errorf("the link again: %d", w.Code)
	}
	if w := request(g, "GET", here, page, "", "Cookie", cookie); w.Code != http.StatusForbidden {
		t.Errorf("after the link was reused: %d", w.Code)
	}
}

func TestLinkEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(here, nil)
		link := codeOf(g.Link())
		time.Sleep(linkLife + time.Second)
		if w := request(g, "POST", here, "/", link); w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), "Press Enter") {
			t.Errorf("an old link: %d %s", w.Code, w.Body)
		}
		if w := request(g, "POST", here, "/", codeOf(g.Link())); w.Code != http.StatusOK {
			t.Errorf("a new link: %d %s", w.Code, w.Body)
		}
	})
}
