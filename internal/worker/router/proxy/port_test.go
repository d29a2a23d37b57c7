package proxy

import (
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
