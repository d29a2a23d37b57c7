package proxy

import (
	"cmp"
	"crypto/tls"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// portConfig is a configuration of the route shop.test: its own port, and the one that its task has for it.
type portConfig struct{ route, task uint16 }

func (r *rig) routeToPort(c portConfig, ready bool) {
	s := &Service{Name: "web", Protocol: HTTP, Routes: []Route{{Host: "other.test", Port: 1}, {Host: "shop.test", Port: c.route}}}
	if ready {
		s.Tasks = []Task{taskOnPort(c.task)}
	}
	r.Update(Update{
		Services: map[string]*Service{"web": s}, Certificates: map[string]*Certificate{"shop.test": certificateFor(r.t, "shop.test")},
	})
}

func taskOnPort(port uint16) Task {
	t := taskAt("web", 1)
	t.Port = port
	return t
}

// The port changes from 8000 to 9000 while a request waits. The network is closed, and drops packets to all other ports.
func TestWaitingRequestFollowsAChangeOfPort(t *testing.T) {
	changes := map[string][2]portConfig{
		"label":          {{route: 8000}, {route: 9000}},
		"image to label": {{task: 8000}, {route: 9000}},
		"label to image": {{route: 8000}, {task: 9000}},
	}
	requests := map[string]func(r *rig) result{
		"direct": func(r *rig) result { return get(r.client(visitor, 2), "https://shop.test/") },
		"upload": func(r *rig) result {
			return do(r.client(visitor, 2), http.MethodPost, "https://shop.test/", strings.NewReader(strings.Repeat("x", 2*maxShortBody)))
		},
		"upgrade": func(r *rig) result {
			return raw(r.connectTLS(visitor, "shop.test"), strings.Replace(upgradeRequest("websocket"), "chat", "shop", 1))
		},
	}
	for name, change := range changes {
		for kind, request := range requests {
			for state, ready := range map[string]bool{"held": false, "connecting": true} {
				t.Run(name+"/"+kind+"/"+state, func(t *testing.T) {
					run(t, func(t *testing.T, r *rig) {
						r.backends[address(taskOnPort(0))], r.backends[address(taskOnPort(8000))] = nil, nil
						r.serveTask(taskOnPort(9000), echo, nil)
						r.routeToPort(change[0], ready)
						start, response := time.Now(), async(func() result { return request(r) })
						r.routeToPort(change[1], true)
						wantStatus(t, "the request", <-response, http.StatusOK)
						wantElapsed(t, "the request", start, 0)
					})
				})
			}
		}
	}
}

func TestWaitingRequestFollowsAChangeOfProtocol(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		own := certificateFor(t, "unrelated")
		pair, err := tls.X509KeyPair(own.Chain, own.Key)
		must(t, err)
		secure := taskAt("secure", 1)
		r.serveTask(secure, echo, &tls.Config{Certificates: []tls.Certificate{pair}})
		r.route("web", Service{}, "shop.test")
		response := async(func() result { return get(c, "https://shop.test/") })
		r.route("web", Service{Protocol: HTTPS, Tasks: []Task{secure}}, "shop.test")
		wantStatus(t, "the held request", <-response, http.StatusOK)
	})
}

func TestRequestDoesNotWaitForTheClosedPortOfARemovedRoute(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		silent := taskAt("silent", 1)
		r.backends[address(silent)] = nil
		r.route("web", Service{Tasks: []Task{silent}}, "shop.test", "shop.test/api")
		start, response := time.Now(), async(func() result { return get(c, "https://shop.test/api") })
		r.route("web", Service{Tasks: []Task{silent}}, "shop.test")
		wantStatus(t, "the request", <-response, http.StatusServiceUnavailable)
		wantElapsed(t, "the request", start, connectTimeout)
	})
}

func TestWaitingRequestPassesTheCurrentGuards(t *testing.T) {
	allowed, others := Service{Allow: ranges(visitor + "/32")}, Service{Allow: ranges("192.0.2.0/24")}
	users := func(password string) Service {
		hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
		must(t, err)
		return Service{Authenticate: true, HidePassword: true, Users: map[string]string{"bee": string(hash)}}
	}
	signIn := func(path string) Service {
		return Service{Auth: &ForwardAuth{Host: "login.test", Path: path, Headers: []string{"Remote-User"}}}
	}
	for name, c := range map[string]struct {
		before, after Service
		route         string
		signsOut      bool
		want          int
		user          string
	}{
		"a new allow-list":      {after: others, want: http.StatusForbidden},
		"another allow-list":    {before: allowed, after: others, want: http.StatusForbidden},
		"a list that allows it": {after: allowed, want: http.StatusOK, user: "forged"},
		"a removed guard":       {before: allowed, want: http.StatusOK, user: "forged"},
		"a new password":        {after: users("wax"), want: http.StatusUnauthorized},
		"another password":      {before: users("honey"), after: users("wax"), want: http.StatusUnauthorized},
		"another hash":          {before: users("honey"), after: users("honey"), want: http.StatusOK, user: "forged"},
		"a new sign-in":         {after: signIn("/users"), want: http.StatusOK, user: "bee"},
		"the same sign-in":      {before: signIn("/users"), after: signIn("/users"), want: http.StatusOK, user: "bee"},
		"a stricter sign-in":    {before: signIn("/users"), after: signIn("/admins"), want: http.StatusUnauthorized},
		"an ended session":      {before: signIn("/users"), after: signIn("/users"), signsOut: true, want: http.StatusUnauthorized},
		"a removed route":       {route: "other.test", want: http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				var signedOut atomic.Bool
				login := r.task("login", 2, func(w http.ResponseWriter, q *http.Request) {
					w.Header().Set("Remote-User", "bee")
					if q.URL.Path != "/users" || q.Header.Get("Cookie") != "session=1" || signedOut.Load() {
						w.WriteHeader(http.StatusUnauthorized)
					}
				})
				r.route("login", Service{AuthServer: true, SessionCookies: []string{"session"}, Tasks: []Task{login}}, "login.test")
				r.route("web", c.before, "shop.test")
				response := async(func() result {
					return get(r.client(visitor, 2), "https://bee:honey@shop.test/", "Remote-User", "forged", "Cookie", "session=1")
				})
				time.Sleep(2 * grantLifetime)
				signedOut.Store(c.signsOut)
				c.after.Tasks = []Task{r.task("web", 1, echo)}
				r.route("web", c.after, cmp.Or(c.route, "shop.test"))
				got := <-response
				wantStatus(t, "the held request", got, c.want)
				wantHeaders(t, "the task's request", got.seen().Header, "Remote-User", c.user, "Cookie", "")
				if c.after.HidePassword {
					wantHeaders(t, "the task's request", got.seen().Header, "Authorization", "")
				}
				synctest.Wait()
				for _, stats := range r.Tasks() {
					if stats.InFlight != 0 {
						t.Errorf("a task stays busy: %+v", stats)
					}
				}
			})
		})
	}
}
