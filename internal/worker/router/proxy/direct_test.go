package proxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

const okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// script answers the requests on a connection verbatim. An empty response closes the connection.
func script(c net.Conn, respond func(*http.Request) string) {
	defer c.Close()
	for in := bufio.NewReader(c); ; {
		q, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		io.Copy(io.Discard, q.Body)
		if n, _ := io.WriteString(c, respond(q)); n == 0 {
			return
		}
	}
}

// scripted routes shop.test to a task that runs script, and returns it with the number of its open connections.
func (r *rig) scripted(respond func(*http.Request) string) (Task, *atomic.Int64) {
	task, l, open := taskAt("web", 1), newPort(8080), new(atomic.Int64)
	r.backends[address(task)] = l
	r.onClose(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			open.Add(1)
			go func(c net.Conn) {
				defer open.Add(-1)
				script(c, respond)
			}(c)
		}
	}()
	r.route("web", Service{Tasks: []Task{task}}, "shop.test")
	return task, open
}

func TestConnectionsAreReusedOnlyAfterOneWholeResponse(t *testing.T) {
	const hints = "HTTP/1.1 103 Early Hints\r\n\r\n"
	for name, c := range map[string]struct {
		method, response, trailer string
		status, dials             int
	}{
		"length":           {"GET", okResponse, "", 200, 1},
		"no content":       {"POST", "HTTP/1.1 204 No Content\r\n\r\n", "", 204, 1},
		"trailer":          {"GET", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nSum: 1\r\n\r\n", "1", 200, 1},
		"large body":       {"GET", "HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n" + strings.Repeat("x", 200000), "", 200, 1},
		"hints":            {"GET", hints + hints + okResponse, "", 200, 1},
		"endless hints":    {"GET", strings.Repeat(hints, 3000) + okResponse, "", 502, 2},
		"two responses":    {"GET", okResponse + okResponse, "", 200, 2},
		"body after HEAD":  {"HEAD", okResponse, "", 200, 2},
		"close":            {"GET", "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n", "", 204, 2},
		"HTTP 1.0":         {"GET", "HTTP/1.0 204 No Content\r\n\r\n", "", 204, 2},
		"unasked upgrade":  {"GET", "HTTP/1.1 101 Switching Protocols\r\n\r\n", "", 502, 2},
		"status below 100": {"GET", "HTTP/1.1 099 Odd\r\nContent-Length: 0\r\n\r\n", "", 502, 2},
		"large headers":    {"GET", "HTTP/1.1 204 No Content\r\nA: " + strings.Repeat("x", maxHeaderBytes) + "\r\n\r\n", "", 502, 2},
		"malformed":        {"GET", "hello\r\n", "", 502, 2},
	} {
		t.Run(name, func(t *testing.T) {
			eachVersion(t, func(t *testing.T, r *rig, client *http.Client) {
				task, open := r.scripted(func(*http.Request) string { return c.response })
				for range 2 {
					got := do(client, c.method, "https://shop.test/", nil)
					wantStatus(t, c.method, got, c.status)
					wantHeaders(t, "trailer", got.Trailer, "Sum", c.trailer)
				}
				r.route("web", Service{}, "shop.test")
				if synctest.Wait(); r.dialed(task) != c.dials || open.Load() != 0 {
					t.Errorf("%d connections, want %d; %d are open after the task's removal", r.dialed(task), c.dials, open.Load())
				}
			})
		})
	}
}

// A server with one worker accepts no second connection while the first is open.
func TestSequentialRequestsNeedOneConnection(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		_, open := r.scripted(func(*http.Request) string { return okResponse })
		for i := range 2 * transportPeriod / (pooledTimeout / 2) {
			size := 1
			if i == 1 {
				size = 100_000
			}
			wantStatus(t, "POST", do(c, "POST", "https://shop.test/", strings.NewReader(strings.Repeat("x", size))), 200)
			if time.Sleep(pooledTimeout / 2); open.Load() != 1 {
				t.Fatalf("%d connections are open after request %d", open.Load(), i)
			}
		}
	})
}

func TestReusedConnectionClosedUnderRequest(t *testing.T) {
	for method, want := range map[string]int{"GET": 200, "OPTIONS": 200, "POST": 502, "DELETE": 502} {
		eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
			var calls atomic.Int64
			r.scripted(func(*http.Request) string {
				if calls.Add(1) == 2 {
					return ""
				}
				return okResponse
			})
			get(c, "https://shop.test/")
			wantStatus(t, method, do(c, method, "https://shop.test/", nil), want)
		})
	}
}

func TestDisconnectClosesTaskConnection(t *testing.T) {
	for _, part := range []string{okResponse[:5], okResponse[:len(okResponse)-1]} {
		eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
			_, open := r.scripted(func(*http.Request) string { return part })
			c.Timeout = time.Second
			got := get(c, "https://shop.test/")
			if synctest.Wait(); got.Err == nil || open.Load() != 0 || r.Tasks()[0].InFlight != 0 {
				t.Errorf("after %q: %+v, %d connections, %+v", part, got, open.Load(), r.Tasks())
			}
		})
	}
}

func TestFreedConnectionOvertakesDial(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		task := r.task("web", 1, func(http.ResponseWriter, *http.Request) { time.Sleep(connectTimeout / 10) })
		r.route("web", Service{Tasks: []Task{task}}, "shop.test")
		first, start := async(func() result { return get(c, "https://shop.test/") }), time.Now()
		r.backends[address(task)] = nil
		wantStatus(t, "second", get(c, "https://shop.test/"), http.StatusOK)
		wantStatus(t, "first", <-first, http.StatusOK)
		if took := time.Since(start); took >= connectTimeout {
			t.Errorf("took %s", took)
		}
	})
}

// tcpTask returns a task on real connections, their far ends, and a function that sends it a direct request.
func tcpTask(t *testing.T, respond func(*http.Request) string) (*task, <-chan net.Conn, func(method string) result) {
	t.Helper()
	accepted := make(chan net.Conn, 8)
	p := New(Options{Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := tcpPair(t)
		accepted <- far
		go script(far, respond)
		return near, nil
	}})
	web := newTask(newPool(p), taskSpec{Task: taskAt("web", 1), protocol: HTTP})
	t.Cleanup(web.remove)
	return web, accepted, func(method string) result {
		x := &exchange{r: httptest.NewRequest(method, "/", nil)}
		return read(x.sendDirect(web, x.r))
	}
}

func TestStaleConnectionGetsNoRequest(t *testing.T) {
	for name, spoil := range map[string]func(net.Conn){
		"closed":               func(c net.Conn) { c.Close() },
		"unsolicited response": func(c net.Conn) { io.WriteString(c, "HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n") },
	} {
		var calls atomic.Int64
		web, accepted, send := tcpTask(t, func(*http.Request) string {
			calls.Add(1)
			return okResponse
		})
		wantStatus(t, "a new connection", send("POST"), http.StatusOK)
		wantStatus(t, "a reused connection", send("POST"), http.StatusOK)
		for len(accepted) > 0 {
			spoil(<-accepted)
		}
		if c := web.direct.pool(web, "").take(); c != nil { // waits until the packet has arrived
			c.conn.(*taskConn).raw.Read(func(fd uintptr) bool {
				_, errno := new(rawsocket.Caller).Receive(fd, make([]byte, 1), unix.MSG_PEEK, nil)
				return errno != unix.EAGAIN
			})
			c.pool.put(c)
		}
		if wantStatus(t, name, send("POST"), http.StatusOK); calls.Load() != 3 {
			t.Errorf("%s: the task received %d requests", name, calls.Load())
		}
	}
}

func TestLinkAbortsDirectRequest(t *testing.T) {
	received := make(chan struct{})
	web, _, send := tcpTask(t, func(q *http.Request) string {
		if q.Method == http.MethodGet {
			close(received)
			<-t.Context().Done()
		}
		return okResponse
	})
	go func() {
		<-received
		web.link.mu.Lock()
		defer web.link.mu.Unlock()
		for cancel := range web.link.waiting {
			(*cancel)(errUnreachable)
		}
	}()
	send("POST")
	if got := send("GET"); !errors.Is(got.Err, errUnreachable) {
		t.Errorf("%+v", got)
	}
}
