package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// site serves the protocols that a router must carry. Unlike serve, it exits at once on SIGTERM, so that requests are
// lost unless the router drains it.
func site(ctx context.Context) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	s := &http.Server{Addr: ":80", ReadHeaderTimeout: time.Hour, Protocols: new(http.Protocols)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	var unready atomic.Bool
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/ready":
			if set := r.URL.Query().Get("set"); set != "" {
				unready.Store(set == "false")
			} else if unready.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		case os.Getenv("BROKEN") != "":
			w.WriteHeader(http.StatusInternalServerError)
		case r.URL.Path == "/fail":
			fmt.Println("request", r.Header.Get("X-Request-Id"), "failed: out of stock")
			time.Sleep(100 * time.Millisecond) // so that the line is logged before the router's
			w.WriteHeader(http.StatusConflict)
		case r.URL.Path == "/page": // long enough to be compressed
			w.Header().Set("X-Powered-By", "testapp")
			w.Header().Set("Content-Type", "text/plain")
			fmt.Fprintf(w, "%s user=%s%2000s", host, r.Header.Get("Remote-User"), "\n")
		case r.Header.Get("Upgrade") != "":
			echoAfterUpgrade(w, r)
		case r.Header.Get("Content-Type") == "application/grpc":
			w.Header().Set("Content-Type", "application/grpc")
			w.Header().Set("Trailer", "Grpc-Status")
			_, _ = io.Copy(w, r.Body) // the client notices a failure
			w.Header().Set("Grpc-Status", "0")
		default:
			size, _ := io.Copy(io.Discard, r.Body)
			delay, _ := time.ParseDuration(r.URL.Query().Get("delay"))
			time.Sleep(delay)
			work, _ := time.ParseDuration(r.URL.Query().Get("work"))
			spin(work)
			w.Header().Set("Content-Type", "text/plain")
			fmt.Fprintf(w, "%s %s %d\n", host, r.Header.Get("X-Forwarded-For"), size)
		}
	})
	context.AfterFunc(ctx, func() { os.Exit(0) })
	return s.ListenAndServe()
}

// spin uses a CPU for a time, however busy the host is.
func spin(d time.Duration) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	used := func() time.Duration {
		var now unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now) // Linux always has this clock
		return time.Duration(now.Nano())
	}
	for end := used() + d; used() < end; {
		continue
	}
}

func echoAfterUpgrade(w http.ResponseWriter, r *http.Request) {
	c, in, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer c.Close()
	fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
	_, _ = io.Copy(c, in)
}
