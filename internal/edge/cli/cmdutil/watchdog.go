package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// After probeAfter without data from a daemon, the client pings it. After warnAfter it tells the user.
	probeAfter, warnAfter = 3 * time.Second, 8 * time.Second
	// failurePause is how long new connections fail at once after a timeout, so that the timeouts of retries do not add up.
	failurePause = 5 * time.Second

	// A ping waits behind an upload. Writes of bulkWrite bytes or more therefore extend the timeout by the time that they
	// take at slowestLink bytes per second, up to maxBacklog.
	bulkWrite, slowestLink = 4 << 10, 32 << 10
	maxBacklog             = 2 * time.Minute
)

// dialFunc opens a connection to a daemon, including TLS or SSH.
type dialFunc func(context.Context) (net.Conn, error)

// UnresponsiveError reports that a daemon has sent nothing, not even the response to a ping.
type UnresponsiveError struct {
	Host string
	For  time.Duration
}

// Error names the daemon and the next step.
func (e *UnresponsiveError) Error() string {
	return fmt.Sprintf("the daemon at %s has not responded for %s: check that its host is up and reachable, and run `skep restart` there, "+
		"or use another manager with -H. A change that was already sent may still take effect", e.Host, e.For)
}

// Unwrap makes commands treat the error like any other lost connection.
func (*UnresponsiveError) Unwrap() error { return io.ErrUnexpectedEOF }

// watchdog fails the connections to a daemon that is frozen or cut off. A slow request is not affected, because the
// daemon still responds to pings. It is safe for concurrent use.
type watchdog struct {
	host    string
	dial    dialFunc
	timeout time.Duration
	// canProbe reports whether another connection is cheap. Otherwise the watchdog does nothing.
	canProbe func() bool
	warn     func(text string)

	// received is set when data arrives, and uploaded counts the bytes of bulk writes. Each tick resets both.
	received atomic.Bool
	uploaded atomic.Int64
	// suspect is set when a connection has ended without a response, or the daemon has responded that it is unavailable.
	suspect atomic.Bool
	// lastBreak is the error of the last connection that has ended before the client closed it.
	lastBreak atomic.Pointer[error]

	mu       sync.Mutex
	open     map[*watchedConn]struct{}
	running  bool
	failedAt time.Time
}

// Dial opens a connection, and watches the daemon until all are closed.
func (w *watchdog) Dial(ctx context.Context) (net.Conn, error) {
	w.mu.Lock()
	hasFailed := time.Since(w.failedAt) < failurePause
	w.mu.Unlock()
	if hasFailed {
		return nil, w.failure()
	}
	conn, err := w.dial(ctx)
	if err != nil {
		return nil, err
	}
	c := &watchedConn{Conn: conn, watchdog: w}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[*watchedConn]struct{}{}
	}
	w.open[c] = struct{}{}
	if !w.running {
		w.running = true
		go w.run(context.WithoutCancel(ctx)) // it serves later requests too
	}
	return c, nil
}

func (w *watchdog) failure() error { return &UnresponsiveError{Host: w.host, For: w.timeout} }

// run counts ticks instead of reading the clock, so that the time for which the client was suspended does not count.
func (w *watchdog) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var silence, backlog time.Duration
	var isProbing atomic.Bool
	for time.Sleep(time.Second); w.keepRunning(); time.Sleep(time.Second) {
		uploaded := w.uploaded.Swap(0)
		backlog = min(max(backlog-time.Second, 0)+time.Duration(uploaded/(slowestLink/8))*(time.Second/8), maxBacklog)
		silence += time.Second
		if w.received.Swap(false) || uploaded > 0 || !w.canProbe() {
			silence = 0
		}
		switch {
		case silence >= w.timeout && backlog == 0:
			silence = 0
			w.failAll()
		case silence == warnAfter:
			w.warn(fmt.Sprintf("the daemon at %s has not responded for %s; still waiting", w.host, warnAfter))
		case silence >= probeAfter && isProbing.CompareAndSwap(false, true):
			go func() {
				defer isProbing.Store(false)
				w.probe(ctx)
			}()
		}
	}
}

func (w *watchdog) keepRunning() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = len(w.open) > 0
	return w.running
}

// probe pings the daemon. Any response will do, also a refusal.
func (w *watchdog) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, w.timeout+maxBacklog)
	defer cancel()
	conn, err := w.dial(ctx)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })                                            // nothing is buffered
	_, _ = io.WriteString(conn, "HEAD /_ping HTTP/1.1\r\nHost: skep\r\nConnection: close\r\n\r\n") // the read fails too
	if n, _ := conn.Read(make([]byte, 1024)); n > 0 {
		w.received.Store(true)
	}
}

func (w *watchdog) failAll() {
	w.mu.Lock()
	w.failedAt = time.Now()
	w.mu.Unlock()
	w.suspect.Store(true)
	for _, c := range w.connections() {
		c.timedOut.Store(true)
		_ = c.Close() // its user gets the failure
	}
}

func (w *watchdog) connections() []*watchedConn {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.open))
}

// Close closes the connections that are left, which ends the watch.
func (w *watchdog) Close() {
	for _, c := range w.connections() {
		_ = c.Close() // the command has ended
	}
}

// watchedConn reports its traffic to a watchdog.
type watchedConn struct {
	net.Conn

	watchdog                   *watchdog
	answered, closed, timedOut atomic.Bool
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.answered.Store(true)
		c.watchdog.received.Store(true)
	}
	// Several HTTP clients use these connections. Other data that looks like this status only causes a check.
	isUnavailable := bytes.HasPrefix(p[:n], []byte("HTTP/1.1 503 "))
	if isUnavailable || err != nil && !c.answered.Load() && !c.closed.Load() {
		c.watchdog.suspect.Store(true)
	}
	return n, c.explain(err)
}

func (c *watchedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n >= bulkWrite {
		c.watchdog.uploaded.Add(int64(n))
	}
	return n, c.explain(err)
}

func (c *watchedConn) explain(err error) error {
	if err != nil && c.timedOut.Load() {
		return c.watchdog.failure()
	}
	if err != nil && !c.closed.Load() {
		c.watchdog.lastBreak.Store(new(err))
	}
	return err
}

func (c *watchedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (c *watchedConn) Close() error {
	c.closed.Store(true)
	c.watchdog.mu.Lock()
	delete(c.watchdog.open, c)
	c.watchdog.mu.Unlock()
	return c.Conn.Close()
}
