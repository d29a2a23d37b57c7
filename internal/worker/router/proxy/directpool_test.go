package proxy

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A request does other work between finding the pool empty and dialing.
func TestConnectionFreedBeforeDial(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		web := newTask(newPool(r.Proxy), taskSpec{Task: taskAt("web", 1), protocol: HTTP})
		r.backends[address(web.Task)] = nil
		pool := web.direct.pool(web, "")
		conn, _ := net.Pipe()
		freed := newDirectConn(conn, pool)
		pool.put(freed)
		if got, err := pool.dial(t.Context()); got != freed {
			t.Errorf("the request did not get the idle connection: %v", err)
		}
	})
}

func TestCanceledRequestLosesNoFreedConnection(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		web := newTask(newPool(r.Proxy), taskSpec{Task: taskAt("web", 1), protocol: HTTP})
		r.backends[address(web.Task)] = nil
		pool := web.direct.pool(web, "")
		conn, _ := net.Pipe()
		freed := newDirectConn(conn, pool)
		for range 20 { // the request may see either event first
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				if c, _ := pool.dial(ctx); c != nil {
					pool.put(c)
				}
			}()
			synctest.Wait()
			cancel()
			pool.put(freed)
			if synctest.Wait(); pool.take() != freed {
				t.Fatal("the connection is lost")
			}
		}
	})
}

func TestFreedConnectionOvertakesDialOfAnyRequest(t *testing.T) {
	const slow = 2 * transportPeriod
	for name, c := range map[string]struct {
		host   string
		upload bool
	}{
		"for another host": {"www.shop.test", false},
		"after an upload":  {"shop.test", true},
	} {
		t.Run(name, func(t *testing.T) {
			eachVersion(t, func(t *testing.T, r *rig, client *http.Client) {
				task := r.task("web", 1, func(w http.ResponseWriter, q *http.Request) {
					if echo(w, q); q.URL.Path == "/slow" {
						time.Sleep(slow)
					}
				})
				r.route("web", Service{Tasks: []Task{task}}, "shop.test", "www.shop.test")
				first, start := async(func() result { return get(client, "https://shop.test/slow") }), time.Now()
				if c.upload {
					wantStatus(t, "upload", do(client, "POST", "https://shop.test/", strings.NewReader(strings.Repeat("x", 100_000))), 200)
				}
				time.Sleep(slow - connectTimeout/2)
				r.backends[address(task)] = nil
				wantStatus(t, "second", get(client, "https://"+c.host+"/"), http.StatusOK)
				wantStatus(t, "first", <-first, http.StatusOK)
				if took := time.Since(start); took > slow {
					t.Errorf("the second request ended %s after the first", took-slow)
				}
			})
		})
	}
}
