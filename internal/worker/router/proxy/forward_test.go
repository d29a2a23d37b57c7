package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackendProtocols(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		handler := func(w http.ResponseWriter, q *http.Request) {
			w.Header()["Content-Type"] = nil
			w.Header().Set("Trailer", "Announced")
			echo(w, q)
			w.Header().Set("Announced", "1")
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		}
		own := certificateFor(t, "unrelated")
		pair, err := tls.X509KeyPair(own.Chain, own.Key)
		must(t, err)
		plain, secure := r.task("plain", 1, handler), taskAt("secure", 2)
		r.serveTask(secure, handler, &tls.Config{Certificates: []tls.Certificate{pair}})
		for _, b := range []struct {
			protocol Protocol
			task     Task
			want     string
		}{{HTTP, plain, "HTTP/1.1"}, {H2C, plain, "HTTP/2.0"}, {HTTPS, secure, "HTTP/2.0"}} {
			r.route("web", Service{Protocol: b.protocol, Tasks: []Task{b.task}}, "shop.test")
			got := do(c, http.MethodPost, "https://shop.test/", strings.NewReader(strings.Repeat("x", 3<<20)), "Te", "trailers")
			if s := got.seen(); s.Proto != b.want || s.Body != 3<<20 || s.Header.Get("Te") != "trailers" || got.Header["Content-Type"] != nil ||
				got.Trailer.Get("Announced") != "1" || got.Trailer.Get("Grpc-Status") != "0" {
				t.Errorf("%s: %+v", b.protocol, got)
			}
			wantStatus(t, "GET", get(c, "https://shop.test/"), http.StatusOK)
			wantStatus(t, "HEAD", do(c, http.MethodHead, "https://shop.test/", nil), http.StatusOK)
		}
	})
}

// A stream in both directions delivers each message at once, and a gRPC stream may be silent for long.
func TestStreaming(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Protocol: H2C, Tasks: []Task{r.task("web", 1, func(w http.ResponseWriter, q *http.Request) {
			for lines := bufio.NewScanner(q.Body); http.NewResponseController(w).Flush() == nil && lines.Scan(); {
				_, _ = fmt.Fprintln(w, lines.Text())
			}
		})}}, "shop.test")
		body, send := io.Pipe()
		response, err := c.Post("https://shop.test/", "application/grpc", body)
		must(t, err)
		defer response.Body.Close()
		lines := bufio.NewScanner(response.Body)
		for _, message := range []string{"one", "two"} {
			time.Sleep(time.Hour)
			_, _ = fmt.Fprintln(send, message)
			if !lines.Scan() || lines.Text() != message {
				t.Fatalf("received %q, %v; want %s", lines.Text(), lines.Err(), message)
			}
		}
		must(t, send.Close())
		if lines.Scan() || lines.Err() != nil {
			t.Errorf("at the end: %q, %v", lines.Text(), lines.Err())
		}
	})
}

// trickle returns a body that sends a byte after each pause.
func trickle(pauses ...time.Duration) io.Reader {
	body, send := io.Pipe()
	go func() {
		for _, pause := range pauses {
			time.Sleep(pause)
			_, _ = send.Write([]byte("x"))
		}
		_ = send.Close()
	}()
	return body
}

func TestUploads(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}, Timeout: 5 * time.Second}, "shop.test")
		got := do(c, http.MethodPut, "https://shop.test/", trickle(slices.Repeat([]time.Duration{50 * time.Second}, 12)...))
		if got.seen().Body != 12 {
			t.Errorf("an upload of ten minutes: %+v", got)
		}
		start := time.Now()
		wantStatus(t, "a stalled upload", do(c, http.MethodPut, "https://shop.test/", trickle(0, progressTimeout+time.Second)), 408)
		wantElapsed(t, "a stalled upload", start, progressTimeout)

		r.route("web", Service{Tasks: []Task{r.task("small", 2, func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).EnableFullDuplex()
			w.Header().Set("Content-Length", "0")
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			_ = http.NewResponseController(w).Flush()
		})}}, "shop.test")
		start = time.Now()
		wantStatus(t, "an early response", do(c, http.MethodPut, "https://shop.test/", trickle(0, time.Second)), 413)
		wantElapsed(t, "an early response", start, 0)
		wantStatus(t, "the next request", get(c, "https://shop.test/"), 413)
	})
}

func TestResponseTimeout(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		slow := func(http.ResponseWriter, *http.Request) { time.Sleep(10 * time.Minute) }
		s := Service{Tasks: []Task{r.task("a", 1, slow), r.task("b", 2, slow)}}
		r.route("web", s, "shop.test")
		wantStatus(t, "without a timeout", get(c, "https://shop.test/"), http.StatusOK)
		s.Timeout = 5 * time.Minute
		for _, s.Protocol = range []Protocol{HTTP, H2C} {
			r.route("web", s, "shop.test")
			start := time.Now()
			wantStatus(t, "with a timeout", get(c, "https://shop.test/"), http.StatusGatewayTimeout)
			wantElapsed(t, "the request", start, s.Timeout)
		}
	})
}

func TestTruncatedResponse(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "part")
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		})}}, "shop.test")
		if got := get(c, "https://shop.test/"); got.Err == nil {
			t.Errorf("the client takes it for complete: %+v", got)
		}
	})
}

func TestFailedConnections(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		refusing, silent, good := taskAt("refusing", 1), taskAt("silent", 2), r.task("good", 3, echo)
		r.backends[address(silent)] = nil
		unlinked := r.task("unlinked", 4, echo)
		unlinked.Network = "other"
		r.route("web", Service{Tasks: []Task{refusing, silent, good, unlinked}}, "shop.test")
		for round := 1; round <= 2; round++ {
			for range 100 {
				if got := do(c, http.MethodPost, "https://shop.test/", strings.NewReader("order")); got.seen().Body != 5 {
					t.Fatalf("%+v", got)
				}
			}
			if got := []int{r.dialed(refusing), r.dialed(silent), r.dialed(unlinked)}; !slices.Equal(got, []int{round, round, 0}) {
				t.Errorf("round %d: connections %v", round, got)
			}
			time.Sleep(avoidFor)
		}
		for _, s := range r.Tasks() {
			if want := map[string][2]int64{"good": {200, 0}, "refusing": {2, 2}, "silent": {2, 2}}[s.TaskID]; want != [2]int64{s.Requests, s.Failures} {
				t.Errorf("counters: %+v", s)
			}
		}
		r.route("web", Service{Tasks: []Task{refusing}}, "shop.test")
		if got := get(c, "https://shop.test/"); got.Body != "502 Bad Gateway\n" {
			t.Errorf("with no task left: %+v", got)
		}
		r.serveTask(refusing, echo, nil)
		wantStatus(t, "the only task, although it is avoided", get(c, "https://shop.test/"), http.StatusOK)
	})
}

func TestUnansweredConnectionsAreTriedAgain(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		only := taskAt("only", 1)
		r.backends[address(only)] = nil
		r.route("web", Service{Tasks: []Task{only}}, "shop.test")
		start := time.Now()
		wantStatus(t, "a task that never answers", get(c, "https://shop.test/"), http.StatusBadGateway)
		wantElapsed(t, "giving up", start, progressTimeout+2*time.Second)
		time.AfterFunc(20*time.Second, func() { r.serveTask(only, echo, nil) })
		if got := do(c, http.MethodPost, "https://shop.test/", strings.NewReader("order")); got.seen().Body != 5 {
			t.Errorf("a task that answers after 20 s: %+v", got)
		}
	})
}

func TestResponsesAreRecorded(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		task := r.task("web", 1, func(w http.ResponseWriter, q *http.Request) {
			w.WriteHeader(map[string]int{"/": 200, "/broken": 500, "/missing": 404}[q.URL.Path])
		})
		c := r.client(visitor, 2)
		for task.SpecVersion = range uint64(maxVersions + 2) {
			r.route("web", Service{Tasks: []Task{task}}, "shop.test")
			for _, path := range []string{"/", "/broken", "/missing", "/broken"} {
				get(c, "https://shop.test"+path)
			}
			time.Sleep(time.Second)
		}
		list := r.Responses(map[string]bool{"web": true})
		slices.SortFunc(list, func(a, b RouteResponses) int { return int(a.Age - b.Age) })
		got := list[0]
		if len(list) != maxVersions || got.SpecVersion != task.SpecVersion || got.Route != "shop.test" || got.Age != time.Second ||
			got.Count != 4 || got.Failures != 0b0101 || len(got.URLs) != 2 || got.URLs[0].Worked == got.URLs[1].Worked {
			t.Errorf("%+v", list)
		}
		time.Sleep(outcomeGap)
		for i := range 2 * maxURLs {
			get(c, fmt.Sprint("https://shop.test/?", i))
		}
		list = r.Responses(map[string]bool{"web": true})
		if got := slices.MinFunc(list, func(a, b RouteResponses) int { return int(a.Age - b.Age) }); len(got.URLs) != maxURLs || got.Failures != 0 {
			t.Errorf("%d URLs, %+v", len(got.URLs), got.Outcomes)
		}
	})
}

func TestOnlySafeRequestsAreRepeated(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		var calls atomic.Int64
		var tasks []Task
		for i := range byte(5) {
			tasks = append(tasks, r.task(fmt.Sprint(i), i+1, func(http.ResponseWriter, *http.Request) {
				calls.Add(1)
				panic(http.ErrAbortHandler)
			}))
		}
		r.route("web", Service{Tasks: tasks}, "shop.test")
		for _, q := range []struct {
			method, body string
			want         int64
		}{{"GET", "", 3}, {"HEAD", "", 3}, {"GET", "body", 1}, {"POST", "", 1}, {"POST", "body", 1}, {"DELETE", "", 1}} {
			wantStatus(t, q.method, do(c, q.method, "https://shop.test/", strings.NewReader(q.body)), http.StatusBadGateway)
			if got := calls.Swap(0); got != q.want {
				t.Errorf("%+v was sent %d times", q, got)
			}
		}
	})
}

func TestBalancingByRequestsInFlight(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		handler := func(_ http.ResponseWriter, q *http.Request) {
			if q.URL.Path == "/slow" {
				time.Sleep(time.Second)
			}
		}
		r.route("web", Service{Protocol: H2C, Tasks: []Task{r.task("a", 1, handler), r.task("b", 2, handler)}}, "shop.test")
		c := r.client(visitor, 2)
		slow := async(func() result { return get(c, "https://shop.test/slow") })
		others := map[string]int{}
		for range 20 {
			others[get(c, "https://shop.test/").Header.Get("Task")]++
			synctest.Wait()
		}
		if busy := (<-slow).Header.Get("Task"); len(others) != 1 || others[busy] != 0 {
			t.Errorf("while %s was busy, the others went to %v", busy, others)
		}
	})
}

func TestHolding(t *testing.T) {
	limits := DefaultLimits(1 << 20)
	limits.Held = 2
	runLimited(t, limits, func(t *testing.T, r *rig) {
		r.route("web", Service{}, "shop.test")
		c, start := r.client(visitor, 2), time.Now()
		request := func() result { return do(c, http.MethodPost, "https://shop.test/", strings.NewReader("order")) }
		wantStatus(t, "no task", request(), http.StatusServiceUnavailable)
		wantElapsed(t, "holding", start, holdTimeout)
		first, second, start := async(request), async(request), time.Now()
		wantStatus(t, "one too many", request(), http.StatusServiceUnavailable)
		wantElapsed(t, "the refusal", start, 0)
		time.Sleep(holdTimeout - time.Second)
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		wantStatus(t, "first", <-first, http.StatusOK)
		wantStatus(t, "second", <-second, http.StatusOK)
	})
}

func TestDraining(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		old := r.task("old", 1, func(_ http.ResponseWriter, q *http.Request) {
			if q.URL.Path == "/slow" {
				time.Sleep(time.Second)
			}
		})
		r.route("web", Service{Tasks: []Task{old}}, "shop.test")
		slow := async(func() result { return get(c, "https://shop.test/slow") })
		wantStatus(t, "a request that leaves a pooled connection", get(c, "https://shop.test/"), http.StatusOK)
		r.route("web", Service{Tasks: []Task{r.task("new", 1, echo)}}, "shop.test")
		if got := get(c, "https://shop.test/").Header.Get("Task"); got != "new" {
			t.Errorf("a request for the new task at the same address went to %q", got)
		}
		r.Update(Update{Services: map[string]*Service{"web": nil}})
		synctest.Wait()
		if busy := r.Report().Busy; !slices.Equal(busy, []string{"old"}) {
			t.Errorf("busy: %v", busy)
		}
		<-r.Changed()
		wantStatus(t, "the request in flight", <-slow, http.StatusOK)
		<-r.Changed()
		synctest.Wait()
		if report := r.Report(); len(report.Busy) > 0 || report.Activity["web"].Responses[1] != 1 || len(r.pools) > 0 {
			t.Errorf("afterwards: %+v, pools %v", report, r.pools)
		}
	})
}

// websocketEcho switches protocols, greets and echoes.
func TestSubscriptionsAreNotDrained(t *testing.T) {
	for method, want := range map[string]int{http.MethodGet: 0, http.MethodPost: 1} {
		eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
			r.route("web", Service{Tasks: []Task{r.task("old", 1, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
				must(t, http.NewResponseController(w).Flush())
				time.Sleep(time.Second)
			})}}, "shop.test")
			stream := async(func() result { return do(c, method, "https://shop.test/", nil) })
			synctest.Wait()
			r.route("web", Service{}, "shop.test")
			if busy := r.Report().Busy; len(busy) != want {
				t.Errorf("busy during an event stream for %s: %v", method, busy)
			}
			wantStatus(t, "the stream", <-stream, http.StatusOK)
		})
	}
}

// The router gives up an idle connection before a server with a short keep-alive timeout closes it under a request.
func TestIdleConnectionsAreNotReused(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		task := r.task("web", 1, echo)
		r.route("web", Service{Tasks: []Task{task}}, "shop.test")
		for _, pause := range []time.Duration{0, 500 * time.Millisecond, 1900 * time.Millisecond} {
			time.Sleep(pause)
			wantStatus(t, "a request", get(c, "https://shop.test/"), http.StatusOK)
		}
		if n := r.dialed(task); n != 2 {
			t.Errorf("%d connections, want a new one only after the long pause", n)
		}
	})
}

func websocketEcho(w http.ResponseWriter, q *http.Request) {
	if q.Header.Get("Upgrade") == "" {
		w.WriteHeader(http.StatusUpgradeRequired)
		return
	}
	c, in, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer c.Close()
	_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+q.Header.Get("Upgrade")+"\r\n\r\nhello")
	_, _ = io.Copy(c, in)
}

func upgradeRequest(protocol string) string {
	return "GET / HTTP/1.1\r\nHost: chat.test\r\nConnection: keep-alive, Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n"
}

// websocket opens a websocket and returns a function that checks that it echoes.
func (r *rig) websocket() (c net.Conn, ping func(message string)) {
	c = r.connectTLS(visitor, "chat.test")
	_, err := io.WriteString(c, upgradeRequest("websocket")+"early")
	must(r.t, err)
	in := bufio.NewReader(c)
	if got := read(http.ReadResponse(in, nil)); got.Status != http.StatusSwitchingProtocols {
		r.t.Fatalf("upgrade: %+v", got)
	}
	expect := func(want string) {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(in, got); err != nil || string(got) != want {
			r.t.Fatalf("received %.20q, %v; want %.20q", got, err, want)
		}
	}
	expect("helloearly")
	return c, func(message string) {
		go io.WriteString(c, message)
		expect(message)
	}
}

func TestWebsockets(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("chat", Service{Tasks: []Task{r.task("chat", 1, websocketEcho)}}, "chat.test")
		wantStatus(t, "an upgrade to h2c", raw(r.connectTLS(visitor, "chat.test"), upgradeRequest("h2c")), http.StatusUpgradeRequired)
		c, ping := r.websocket()
		ping(strings.Repeat("0123456789", 50_000))
		r.route("chat", Service{}, "chat.test")
		time.Sleep(24 * time.Hour)
		ping("after a day")
		if report := r.Report(); len(report.Busy) > 0 || report.Connections != 1 {
			t.Errorf("with a websocket to a removed task: %+v", report)
		}
		if got := r.Services()["chat"]; got.InFlight != 1 || got.RequestSeconds < 24*3600 {
			t.Errorf("the websocket does not count as load: %+v", got)
		}
		must(t, c.Close())
		synctest.Wait()
		if open, load := r.Report().Connections, r.Services()["chat"].InFlight; open != 0 || load != 0 {
			t.Errorf("%d connections and %d requests are left", open, load)
		}
	})
}

// A task that is stopped as soon as it is not busy loses no request, and another service's websocket is unaffected.
func TestDeploymentsUnderLoad(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("chat", Service{Tasks: []Task{r.task("chat", 200, websocketEcho)}}, "chat.test")
		_, ping := r.websocket()
		var stopped atomic.Int64
		deploy := func(release int64) {
			r.route("web", Service{Protocol: []Protocol{HTTP, H2C}[release%2], Tasks: []Task{
				r.task(fmt.Sprint(release), byte(release), func(w http.ResponseWriter, q *http.Request) {
					if time.Sleep(7 * time.Millisecond); stopped.Load() >= release {
						t.Errorf("task %d has a request after it was stopped", release)
					}
					echo(w, q)
				}),
			}}, "shop.test")
		}
		deploy(1)
		ctx, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		for range 3 {
			clients.Go(func() {
				for ctx.Err() == nil {
					wantStatus(t, "POST", do(c, http.MethodPost, "https://shop.test/", strings.NewReader("order")), http.StatusOK)
				}
			})
		}
		for release := int64(2); release <= 100; release++ {
			time.Sleep(10 * time.Millisecond)
			for deploy(release); len(r.Report().Busy) > 0; {
				<-r.Changed()
			}
			stopped.Store(release - 1)
		}
		stop()
		clients.Wait()
		ping("still open")
	})
}

func TestRetire(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		wantStatus(t, "before", get(c, "https://shop.test/"), http.StatusOK)
		finished := r.Retire()
		time.Sleep(time.Minute)
		select {
		case <-finished:
			t.Fatal("it closed an idle connection")
		default:
		}
		start := time.Now()
		wantStatus(t, "the last request", do(c, http.MethodPost, "https://shop.test/", strings.NewReader("order")), http.StatusOK)
		<-finished
		wantElapsed(t, "finishing", start, 0)
	})
}

func TestAccessLog(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web.1", 1, func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(12345 * time.Microsecond)
			_, _ = io.WriteString(w, "hello")
		})}}, "shop.test")
		c := r.client(visitor, 2)
		first := get(c, "https://shop.test/a%20b%0A?token=secret").Header.Get(requestIDHeader)
		r.route("web", Service{Tasks: []Task{taskAt("web.2", 2)}}, "shop.test")
		second := get(c, "https://shop.test/").Header.Get(requestIDHeader)
		synctest.Wait()
		a := r.Report().Activity["web"]
		want := "946684800012345000 203.0.113.9 GET shop.test/a%20b%0A HTTP/2.0 200 5B 12.3ms web.1 id=" + first + "\n" +
			"946684800012345000 203.0.113.9 GET shop.test/ HTTP/2.0 502 16B 0.0ms web.2 id=" + second + " connection refused\n"
		if string(a.Log) != want || a.Responses != [5]uint64{0, 1, 0, 0, 1} || a.Durations != [12]uint64{1, 0, 1} {
			t.Errorf("%s%v %v", a.Log, a.Responses, a.Durations)
		}
		if again := r.Report().Activity; len(again) > 0 {
			t.Errorf("reported twice: %v", again)
		}
	})
}
