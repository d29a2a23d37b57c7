package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestSilentClients(t *testing.T) {
	const head = "POST / HTTP/1.1\r\nHost: shop.test\r\n"
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		r.configure(func(s *Settings) { s.TrustedProxies, s.ProxyProtocol = ranges("10.9.0.0/16"), true })
		plain := func() net.Conn { return r.connect(visitor, 80) }
		secure := func() net.Conn { return r.connectTLS(visitor, "shop.test") }
		for _, c := range []struct {
			name    string
			connect func() net.Conn
			send    string
			want    time.Duration
		}{
			{"no handshake", func() net.Conn { return r.connect(visitor, 443) }, "\x16", headerTimeout},
			{"half a PROXY header", func() net.Conn { return r.connect("10.9.0.1", 443) }, "PROXY TCP4 192.0", headerTimeout},
			{"half a header", secure, head, headerTimeout},
			{"no body for a redirect", plain, head + "Content-Length: 9\r\n\r\n", progressTimeout},
			{"no body for a task", secure, head + "Content-Length: 9\r\n\r\n", progressTimeout},
			{"idle", secure, head + "\r\n", idleTimeout},
		} {
			conn, start := c.connect(), time.Now()
			_, err := io.WriteString(conn, c.send)
			must(t, err)
			_, _ = io.Copy(io.Discard, conn)
			wantElapsed(t, c.name, start, c.want)
		}
	})
}

// A client that does not read ties up little memory, and not for long.
func TestStalledDownload(t *testing.T) {
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		c.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: pipeBytes}
		written := make(chan int)
		task := r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) {
			for total, chunk := 0, make([]byte, 32<<10); ; total += len(chunk) {
				if _, err := w.Write(chunk); err != nil {
					written <- total
					return
				}
			}
		})
		for _, protocol := range []Protocol{HTTP, H2C} {
			r.route("web", Service{Protocol: protocol, Tasks: []Task{task}}, "shop.test")
			response, err := c.Get("https://shop.test/")
			must(t, err)
			start := time.Now()
			if total := <-written; total > 512<<10 {
				t.Errorf("%s: %d bytes were buffered", protocol, total)
			}
			wantElapsed(t, "the stalled download", start, progressTimeout)
			_ = response.Body.Close()
		}
	})
}

func TestStalledTaskDoesNotBlockOtherUploads(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("stalled", Service{Tasks: []Task{r.task("stalled", 1, func(http.ResponseWriter, *http.Request) { time.Sleep(time.Minute) })}},
			"shop.test/stalled")
		r.route("web", Service{Tasks: []Task{r.task("web", 2, echo)}}, "shop.test")
		c, body, start := r.client(visitor, 2), strings.Repeat("x", 4<<20), time.Now()
		async(func() result { return do(c, http.MethodPut, "https://shop.test/stalled", strings.NewReader(body)) })
		wantStatus(t, "the other upload", do(c, http.MethodPut, "https://shop.test/", strings.NewReader(body)), http.StatusOK)
		wantElapsed(t, "the other upload", start, 0)
	})
}

func TestMalformedRequests(t *testing.T) {
	const head = "POST / HTTP/1.1\r\nHost: shop.test\r\n"
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{Tasks: []Task{r.task("web", 1, echo)}}, "shop.test")
		for request, want := range map[string]int{
			head + "Cookie: " + strings.Repeat("x", 60<<10) + "\r\n\r\n": http.StatusOK,
			head + "Cookie: " + strings.Repeat("x", 80<<10) + "\r\n\r\n": http.StatusRequestHeaderFieldsTooLarge,
			head + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nab":    http.StatusBadRequest,
			head + "Host: other.test\r\n\r\n":                            http.StatusBadRequest,
			head + "Transfer-Encoding: chunked\r\n\r\nnonsense\r\n":      http.StatusBadRequest,
			head + "Transfer-Encoding: gzip, chunked\r\n\r\n":            http.StatusNotImplemented,
			"CONNECT shop.test:443 HTTP/1.1\r\nHost: shop.test\r\n\r\n":  http.StatusBadRequest,
		} {
			wantStatus(t, request[:min(len(request), 70)], raw(r.connectTLS(visitor, "shop.test"), request), want)
		}
	})
}

func TestOneClientOrServiceLeavesRoomForOthers(t *testing.T) {
	limits := Limits{Connections: 6, ClientConnections: 2, ClientRequests: 2, ServiceRequests: 3}
	runLimited(t, limits, func(t *testing.T, r *rig) {
		r.route("slow", Service{Tasks: []Task{r.task("slow", 1, func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })}}, "slow.test")
		r.route("web", Service{Tasks: []Task{r.task("web", 2, echo)}}, "shop.test")
		greedy, other := r.client("2001:db8::1", 2), r.client(visitor, 2)
		for _, c := range []*http.Client{greedy, greedy, other} {
			async(func() result { return get(c, "https://slow.test/") })
		}
		wantStatus(t, "a third request of a client", get(greedy, "https://shop.test/"), http.StatusTooManyRequests)
		if get(r.client("2001:db8::2", 1), "https://shop.test/").Err == nil {
			t.Error("a third connection from one /64 was accepted")
		}
		wantStatus(t, "a fourth request to a service", get(other, "https://slow.test/"), http.StatusServiceUnavailable)
		wantStatus(t, "another client and service", get(other, "https://shop.test/"), http.StatusOK)
		first, _ := r.connect("192.0.2.1", 443), r.connect("192.0.2.2", 443)
		if get(r.client("192.0.2.3", 1), "https://shop.test/").Err == nil {
			t.Error("a seventh connection was accepted")
		}
		must(t, first.Close())
		synctest.Wait()
		wantStatus(t, "after a connection has ended", get(r.client("192.0.2.3", 1), "https://shop.test/"), http.StatusOK)
		if refused := r.Report().Refused; refused != 2 {
			t.Errorf("%d connections are reported as refused", refused)
		}
	})
}

func TestDownloadPause(t *testing.T) {
	const size = 2 << 20
	eachVersion(t, func(t *testing.T, r *rig, c *http.Client) {
		c.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: pipeBytes}
		task := r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, size)) })
		r.route("web", Service{DownloadPause: 30 * time.Minute, Tasks: []Task{task}}, "shop.test")
		for pause, completes := range map[time.Duration]bool{29 * time.Minute: true, 31 * time.Minute: false} {
			response, err := c.Get("https://shop.test/")
			time.Sleep(pause)
			if got := read(response, err); (len(got.Body) == size) != completes {
				t.Errorf("after %s: %d bytes, %v", pause, len(got.Body), got.Err)
			}
		}
	})
}

// pausingConn stops reading once, after its first 100 kB.
type pausingConn struct {
	net.Conn

	received int
	pause    time.Duration
}

func (c *pausingConn) Read(p []byte) (int, error) {
	if c.received > 100_000 {
		time.Sleep(c.pause)
		c.pause = 0
	}
	n, err := c.Conn.Read(p)
	c.received += n
	return n, err
}

func TestDownloadPauseWithoutFlowControl(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		task := r.task("web", 1, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 2<<20)) })
		r.route("web", Service{DownloadPause: 30 * time.Minute, Tasks: []Task{task}}, "shop.test")
		c := r.client(visitor, 2)
		c.Transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) {
			return &pausingConn{Conn: r.connect(visitor, 443), pause: 29 * time.Minute}, nil
		}
		wantStatus(t, "the download", get(c, "https://shop.test/"), http.StatusOK)
	})
}
