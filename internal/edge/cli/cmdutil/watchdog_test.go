package cmdutil

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowDaemon answers pings unless it is frozen, and takes an hour for any other request.
func slowDaemon(t *testing.T, frozen *atomic.Bool, warnings *atomic.Int32) *watchdog {
	t.Helper()
	w := &watchdog{host: "unix:///s", timeout: 30 * time.Second, canProbe: func() bool { return true }, warn: func(string) { warnings.Add(1) }}
	w.dial = func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			line, _ := bufio.NewReader(far).ReadString('\n')
			delay := time.Hour
			if strings.HasPrefix(line, "HEAD /_ping") {
				delay = 0
			}
			answer := time.AfterFunc(delay, func() {
				if !frozen.Load() {
					io.WriteString(far, "HTTP/1.1 200 OK\r\n\r\n")
				}
			})
			defer answer.Stop()
			io.Copy(io.Discard, far)
		}()
		return near, nil
	}
	t.Cleanup(func() {
		w.Close()
		time.Sleep(2 * time.Second)
	})
	return w
}

func TestWatchdog(t *testing.T) {
	for _, c := range []struct {
		name     string
		freezeAt time.Duration
		upload   int
		// The request ends between these times.
		from, to time.Duration
	}{
		{name: "slow request", freezeAt: 2 * time.Hour, from: time.Hour, to: time.Hour},
		{name: "frozen before", from: 30 * time.Second, to: 31 * time.Second},
		{name: "frozen meanwhile", freezeAt: time.Minute, from: 85 * time.Second, to: 92 * time.Second},
		{name: "ping waits behind an upload", upload: 2 << 20, from: 60 * time.Second, to: 70 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var frozen atomic.Bool
				var warnings atomic.Int32
				w, began := slowDaemon(t, &frozen, &warnings), time.Now()
				defer time.AfterFunc(c.freezeAt, func() { frozen.Store(true) }).Stop()
				conn, _ := w.Dial(t.Context())
				io.WriteString(conn, "POST /build\n"+strings.Repeat("x", c.upload))
				_, err := conn.Read(make([]byte, 100))
				_, failed := errors.AsType[*UnresponsiveError](err)
				if took := time.Since(began); took < c.from || took > c.to || failed != (c.from < time.Hour) || failed != (warnings.Load() == 1) {
					t.Errorf("%v after %s and %d warnings", err, took, warnings.Load())
				}
				if _, err := w.Dial(t.Context()); (err != nil) != failed {
					t.Errorf("the next connection: %v", err)
				}
				time.Sleep(failurePause)
				if _, err := w.Dial(t.Context()); err != nil {
					t.Errorf("a later connection: %v", err)
				}
			})
		})
	}
}
