package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

// This file sends the most common requests from the handler's goroutine: those in unencrypted HTTP/1.1 that take one write.
// http.Transport, which sends all others, passes each request through two more goroutines.

// transportPeriod is for how long a task gets all requests through the transport after one that needed it. Only one of
// the two pools keeps connections at a time, since an idle one may occupy the task's only worker.
const transportPeriod = 5 * time.Second

// direct reports whether a request bypasses the transport. One that cannot begins a transportPeriod.
func (x *exchange) direct(t *task, out *http.Request) bool {
	if t.protocol != HTTP {
		return false
	}
	if inMemory := x.upload == nil || x.shortBody != nil; inMemory && encodable(out) {
		return !t.usesTransport()
	}
	t.transportUntil.Store(new(time.Now().Add(transportPeriod)))
	t.direct.closeIdle()
	return false
}

func (t *task) usesTransport() bool {
	until := t.transportUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// sendDirect is roundTrip for a direct request. It takes another connection if the task has closed an idle one.
func (x *exchange) sendDirect(t *task, out *http.Request) (*http.Response, error) {
	for {
		c, err := x.connect(t, out)
		if err != nil {
			return nil, err
		}
		response, err := x.sendOn(c, t, out)
		if err == nil {
			return response, nil
		}
		mayRepeat := errors.Is(err, errStale) || c.dropped() && x.idempotent()
		if !c.reused || !mayRepeat {
			return nil, err
		}
	}
}

// idempotent reports whether a request may be repeated after its task has closed a reused connection without a response.
// These are the requests that [http.Transport] repeats.
func (x *exchange) idempotent() bool {
	if x.upload != nil {
		return false
	}
	hasKey := x.r.Header["Idempotency-Key"] != nil || x.r.Header["X-Idempotency-Key"] != nil
	return x.safe() || hasKey || x.r.Method == http.MethodOptions || x.r.Method == http.MethodTrace
}

// connect returns an idle connection to a task, or else waits for a new one.
func (x *exchange) connect(t *task, out *http.Request) (*directConn, error) {
	if out.Context().Err() != nil {
		return nil, context.Cause(out.Context())
	}
	pool := t.direct.pool(t, out.URL.Host)
	if c := pool.take(); c != nil {
		return c, nil
	}
	ctx, cancel := context.WithCancelCause(out.Context())
	defer cancel(nil)
	if x.safe() {
		t.link.await(&cancel)
		defer t.link.done(&cancel)
	}
	t.transport.CloseIdleConnections()
	return pool.dial(ctx)
}

// sendOn sends a request on a connection. After an error, it is closed. Otherwise it belongs to the response's body.
func (x *exchange) sendOn(c *directConn, t *task, out *http.Request) (*http.Response, error) {
	ctx := out.Context()
	body := &directBody{conn: c, detach: context.AfterFunc(ctx, func() { c.abort(context.Cause(ctx)) })}
	if x.safe() {
		t.link.await(&c.abort)
	}
	response, err := c.roundTrip(out, x.shortBody, t.timeout)
	t.link.done(&c.abort)
	err = c.explain(err)
	if err != nil {
		body.end(err)
		return nil, err
	}
	body.keepAlive = !response.Close && response.StatusCode >= http.StatusOK
	if response.Body == http.NoBody {
		body.end(io.EOF)
	} else {
		body.content, response.Body = response.Body, body
	}
	return response, nil
}

// directBody is the body of the response to a direct request. It is not safe for concurrent use.
type directBody struct {
	content   io.Reader
	conn      *directConn
	keepAlive bool
	// detach keeps the end of the request from aborting the connection. It returns false if it is too late for that.
	detach func() bool
	err    error // set once the body has given up its connection
}

func (b *directBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.content.Read(p)
	if err != nil {
		b.end(b.conn.explain(err))
	}
	return n, b.err
}

// Close closes the connection unless the body was read to its end.
func (b *directBody) Close() error {
	if b.err == nil {
		b.end(http.ErrBodyReadAfterClose)
	}
	return nil
}

// end gives up the connection. Only one that has delivered exactly one whole response is reused.
func (b *directBody) end(err error) {
	b.err = err
	exact := errors.Is(err, io.EOF) && b.conn.in.Buffered() == 0
	if b.detach() && b.keepAlive && exact {
		b.conn.pool.put(b.conn)
	} else {
		b.conn.close()
	}
}
