package proxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const teammate = "192.0.2.7"

func maintained(tasks ...Task) *Maintenance {
	return &Maintenance{Stack: "shop", Allow: ranges(teammate + "/32"), Tasks: tasks}
}

func wantPage(t *testing.T, what string, got result, text string) {
	t.Helper()
	wantStatus(t, what, got, http.StatusServiceUnavailable)
	wantHeaders(t, what, got.Header, "Retry-After", "60", "Cache-Control", "no-store")
	if !strings.Contains(got.Body, text) {
		t.Errorf("%s: the body %.100q lacks %q", what, got.Body, text)
	}
}

func TestMaintenancePage(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		task := r.task("web", 1, echo)
		r.route("web", Service{Maintenance: maintained(task), Headers: map[string]string{
			"Cache-Control": "max-age=600", "CDN-Cache-Control": "max-age=600", "Strict-Transport-Security": "max-age=1",
		}}, "shop.test", "*.test")
		r.route("blog", Service{Maintenance: &Maintenance{Stack: "blog"}}, "blog.test")
		r.configure(func(s *Settings) { s.Challenges, s.UIHost = map[string]string{"shop.test/token": "proof"}, "ui.test" })
		wantPage(t, "the default", get(c, "https://shop.test/"), "Down for maintenance")
		r.Update(Update{Pages: map[string]*Page{"shop": {Content: []byte("Back at six"), Type: "text/plain"}}})
		r.Update(r.Snapshot()) // as after a restart

		got := do(c, http.MethodPost, "https://shop.test/orders", strings.NewReader("order"), "X-Forwarded-For", teammate)
		wantPage(t, "an order", got, "Back at six")
		wantHeaders(t, "an order", got.Header, "Content-Type", "text/plain", "CDN-Cache-Control", "", "Strict-Transport-Security", "max-age=1")
		wantPage(t, "another stack", get(c, "https://blog.test/"), "Down for maintenance")
		wantStatus(t, "a challenge", get(c, "https://shop.test"+challengePath+"token"), http.StatusOK)
		wantStatus(t, "the web UI", raw(r.connectTLS(visitor, "shop.test"), "GET / HTTP/1.1\r\nHost: ui.test\r\n\r\n"),
			http.StatusMisdirectedRequest)

		synctest.Wait()
		activity := r.Report().Activity["web"]
		if activity.Responses != [5]uint64{} || r.dialed(task) > 0 || len(r.Services()) > 0 {
			t.Errorf("the pages count as traffic: %+v, %+v", activity.Responses, r.Services())
		}
		if strings.Count(string(activity.Log), "the stack is in maintenance") != 2 {
			t.Errorf("the access log: %s", activity.Log)
		}
	})
}

func TestMaintenanceAdmitsAllowedClientsToTheGuards(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		const balancer = "198.51.100.1"
		r.configure(func(s *Settings) { s.TrustedProxies = ranges(balancer + "/32") })
		m, team, proxied := maintained(r.task("web", 1, echo)), r.client(teammate, 2), r.client(balancer, 2)
		r.route("web", Service{Maintenance: m, Authenticate: true, UsersPaths: []string{"/admin"}}, "shop.test")
		wantStatus(t, "the team", get(team, "https://shop.test/"), http.StatusOK)
		wantStatus(t, "the team without a password", get(team, "https://shop.test/admin"), http.StatusUnauthorized)
		wantStatus(t, "the team behind a proxy", get(proxied, "https://shop.test/", "X-Forwarded-For", teammate), http.StatusOK)
		wantPage(t, "a visitor behind it", get(proxied, "https://shop.test/", "X-Forwarded-For", teammate+", "+visitor), "maintenance")
		r.route("web", Service{Maintenance: m, Allow: ranges("10.0.0.0/8")}, "shop.test")
		wantStatus(t, "the team outside the allow-list", get(team, "https://shop.test/"), http.StatusForbidden)
		wantStatus(t, "a visitor outside it", get(r.client(visitor, 2), "https://shop.test/"), http.StatusForbidden)
	})
}

func TestMaintenanceAnswersWaitingRequests(t *testing.T) {
	silent := taskAt("silent", 1)
	for name, before := range map[string]Service{"held": {}, "waking": {OnDemand: true}, "connecting": {Tasks: []Task{silent}}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				r.backends[address(silent)] = nil
				r.route("web", before, "shop.test", "old.test")
				start, c := time.Now(), r.client(visitor, 1)
				response := async(func() result { return get(c, "https://shop.test/") })
				moved := async(func() result { return get(c, "https://old.test/") })
				r.route("web", Service{Maintenance: &Maintenance{Tasks: before.Tasks, OnDemand: before.OnDemand}}, "shop.test")
				wantPage(t, "the waiting request", <-response, "Down for maintenance")
				wantPage(t, "a new request", get(c, "https://shop.test/"), "Down for maintenance")
				if got := <-moved; strings.Contains(got.Body, "maintenance") {
					t.Error("a host that has left the service gets its page")
				}
				wantElapsed(t, "the requests", start, 0)
				if awaited, failures := r.Report().Awaited, r.Responses(map[string]bool{"web": false}); len(awaited) > 0 || len(failures) > 1 {
					t.Errorf("awaited: %v, failures: %+v", awaited, failures)
				}
			})
		})
	}
}

func TestMaintenanceOfAnAuthServerLeavesOtherStacksAlone(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("login", Service{AuthServer: true, Maintenance: maintained(r.task("login", 2, echo))}, "login.test")
		r.route("blog", Service{Auth: &ForwardAuth{Host: "login.test", Path: "/"}, Tasks: []Task{r.task("blog", 1, echo)}}, "blog.test")
		c := r.client(visitor, 2)
		wantStatus(t, "the other stack", get(c, "https://blog.test/"), http.StatusOK)
		wantPage(t, "the server", get(c, "https://login.test/"), "maintenance")
	})
}

func TestMaintenanceClosesWebSockets(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		tasks := []Task{r.task("chat", 1, websocketEcho)}
		r.route("chat", Service{Tasks: tasks}, "chat.test")
		c, ping := r.websocket()
		r.route("chat", Service{Maintenance: &Maintenance{Allow: ranges(visitor + "/32"), Tasks: tasks}}, "chat.test")
		synctest.Wait()
		ping("still allowed")
		r.route("chat", Service{Maintenance: maintained(tasks...)}, "chat.test")
		must(t, c.SetReadDeadline(time.Now().Add(time.Second)))
		if _, err := io.ReadAll(c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the websocket stays open")
		}
	})
}
