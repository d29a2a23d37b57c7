package proxy

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"
	"time"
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
		wantStatus(t, "the request", <-response, http.StatusBadGateway)
		wantElapsed(t, "the request", start, 2*connectTimeout)
	})
}

func TestWaitingRequestDoesNotBypassANewGuard(t *testing.T) {
	allowed, auth := ranges(visitor+"/32"), &ForwardAuth{Host: "login.test", Headers: []string{"Remote-User"}}
	for name, c := range map[string]struct {
		before, after Service
		want          int
	}{
		"allow-list":             {after: Service{Allow: ranges("192.0.2.0/24")}, want: http.StatusServiceUnavailable},
		"password":               {after: Service{Authenticate: true}, want: http.StatusServiceUnavailable},
		"forward authentication": {after: Service{Auth: auth}, want: http.StatusServiceUnavailable},
		"the same guard":         {before: Service{Allow: allowed}, after: Service{Allow: allowed}, want: http.StatusOK},
		"a removed guard":        {before: Service{Allow: allowed}, want: http.StatusOK},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				r.route("web", c.before, "shop.test")
				response := async(func() result { return get(r.client(visitor, 2), "https://shop.test/", "Remote-User", "admin") })
				c.after.Tasks = []Task{r.task("web", 1, echo)}
				r.route("web", c.after, "shop.test")
				wantStatus(t, "the held request", <-response, c.want)
				if stats := r.Tasks(); stats[0].InFlight != 0 {
					t.Errorf("the task stays busy: %+v", stats)
				}
			})
		})
	}
}
