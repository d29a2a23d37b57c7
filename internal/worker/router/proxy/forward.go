package proxy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// forward sends the request to a task and relays the response. rest is the path after the route's prefix.
func (x *exchange) forward(rest string) {
	pool := x.route.pool
	defer pool.requests.add(-1)
	if err := pool.enter(); err != nil {
		x.refuse(http.StatusServiceUnavailable, err.Error())
		return
	}
	upgrade := requestedUpgrade(x.r)
	out := x.outgoing(rest, upgrade)
	defer x.upload.finish()
	failed := x.readShortBody()
	if failed == nil {
		failed = x.tryTasks(out, upgrade != "")
		if failed == nil {
			return
		}
	}
	x.status = x.statusOf(failed)
	if x.status == statusClientGone {
		panic(http.ErrAbortHandler)
	}
	if errors.Is(failed, errMaintenance) {
		x.respondWithPage()
		return
	}
	x.refuse(x.status, failed.Error())
}

// outgoing returns the request for a task. It shares the headers of the client's request, which it rewrites.
func (x *exchange) outgoing(rest, upgrade string) *http.Request {
	r, s := x.r, x.route.service
	if x.checked == nil {
		x.rewriteHeaders()
	}
	if upgrade != "" {
		r.Header["Connection"], r.Header["Upgrade"] = []string{"Upgrade"}, []string{upgrade}
	}
	out := &x.out
	*out, x.url = *r, url.URL{Scheme: s.Protocol.scheme(), Host: x.route.authority, RawQuery: x.query(), ForceQuery: r.URL.ForceQuery}
	out.RequestURI, out.Close, out.Body, out.URL = "", false, nil, &x.url
	x.identify(out)
	if s.Strip {
		setPath(out.URL, cmp.Or(rest, "/"))
	} else {
		setPath(out.URL, x.path)
	}
	if r.ContentLength != 0 {
		// Silence is normal in a gRPC stream.
		x.upload = newUpload(r, x.control, s.Protocol == HTTP || !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"))
		out.Body = x.upload
	}
	return out
}

// identify sets the identity that a check has granted and the request's ID, which a check cannot replace. It removes
// the sessions that the task must not see.
func (x *exchange) identify(out *http.Request) {
	if x.route.auth != nil {
		x.route.auth.setIdentity(out, x.granted)
	}
	out.Header[requestIDHeader] = x.id[:]
	x.table.hideSessions(out.Header, x.route.service)
}

// readShortBody reads a body that can share a packet with its headers, which the transport otherwise sends ahead. A task
// whose listen backlog is full resets a connection at its second packet.
func (x *exchange) readShortBody() (err error) {
	if r := x.r; r.ContentLength > 0 && r.ContentLength <= maxShortBody && r.Header["Expect"] == nil {
		x.shortBody, err = io.ReadAll(x.upload)
	}
	return err
}

// attempt sends a request to an acquired task and relays its response. After an error, nothing was sent to the client.
func (x *exchange) attempt(t *task, out *http.Request, upgrade bool) (err error) {
	start := time.Now()
	x.task = t
	endless := false
	defer func() {
		if err != nil {
			x.status = x.statusOf(err)
		}
		if !endless {
			t.finish(start, x.status)
		}
	}()
	if x.shortBody != nil {
		out.Body = io.NopCloser(bytes.NewReader(x.shortBody))
	}
	if upgrade {
		return x.upgrade(t, out)
	}
	response, err := x.roundTrip(t, out)
	if err != nil {
		return err
	}
	defer func() {
		x.upload.finish() // the HTTP/2 transport would wait for it
		_ = response.Body.Close()
	}()
	if x.checked != nil {
		x.status = response.StatusCode
		return x.checked.decide(response)
	}
	// Like a websocket, a subscription to events must not delay the task's stop. An event stream in response to another
	// method is the result of a request, and ends.
	endless = out.Method == http.MethodGet && strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
	if endless {
		t.finish(start, response.StatusCode)
	}
	return x.relay(response)
}

// statusOf returns the status for a request that got no response.
func (x *exchange) statusOf(err error) int {
	_, unsent := errors.AsType[connectError](err)
	netError, isNetError := errors.AsType[net.Error](err)
	switch {
	case x.upload != nil && x.upload.stalled.Load():
		return http.StatusRequestTimeout
	case errors.Is(context.Cause(x.r.Context()), errCheckTimeout):
		return http.StatusGatewayTimeout
	case x.r.Context().Err() != nil:
		return statusClientGone
	case x.upload != nil && x.upload.broken.Load():
		return http.StatusBadRequest
	case errors.Is(err, errNoTask) || errors.Is(err, errTooManyHeld) || errors.Is(err, errTooManyRequests) || errors.Is(err, errRouteChanged):
		return http.StatusServiceUnavailable
	case !unsent && isNetError && netError.Timeout():
		return http.StatusGatewayTimeout
	default:
		return http.StatusBadGateway
	}
}

// relay sends a task's response to the client. If the body breaks off, it aborts the response, so that the client
// does not take it for complete.
func (x *exchange) relay(response *http.Response) error {
	if response.StatusCode < http.StatusOK {
		return errors.New("the task responded with the unexpected status " + response.Status)
	}
	removeHopHeaders(response.Header)
	h := x.w.Header()
	h["Content-Type"] = nil // or net/http would guess one
	maps.Copy(h, response.Header)
	if len(response.Trailer) > 0 {
		h["Trailer"] = slices.Sorted(maps.Keys(response.Trailer))
		delete(h, "Content-Length") // HTTP/1.1 has trailers only in the chunked encoding
	}
	announced := h["Trailer"]
	x.editResponse(h)
	x.stick(h)
	encoder := x.startCompression(h, response)
	defer x.proxy.encoders.release(encoder)
	x.writeHeader(response.StatusCode)
	if err := x.relayBody(response, encoder); err != nil {
		x.failure = "the response was cut off: " + err.Error()
		panic(http.ErrAbortHandler)
	}
	for name, values := range response.Trailer {
		if !slices.Contains(announced, name) {
			name = http.TrailerPrefix + name
		}
		h[name] = values
	}
	return nil
}

// relayBody copies a response's body, and flushes whenever it has to wait for more. encoder may be nil.
func (x *exchange) relayBody(response *http.Response, encoder *encoder) error {
	if response.Body == http.NoBody || response.ContentLength == 0 {
		x.expectProgress()
		return nil
	}
	if response.ContentLength < 0 { // the first event of a stream may come long after the headers
		x.expectProgress()
		if err := x.flush(); err != nil {
			return err
		}
	}
	buf, _ := x.proxy.buffers.Get().(*buffer)
	defer x.proxy.buffers.Put(buf)
	for {
		n, readErr := response.Body.Read(buf[:])
		part := buf[:n]
		if encoder != nil {
			part = encoder.encode(part, errors.Is(readErr, io.EOF))
		}
		x.expectProgress()
		written, err := x.w.Write(part)
		x.sent += int64(written)
		switch {
		case err != nil && len(part) > 0:
			return err
		case errors.Is(readErr, io.EOF):
			return nil
		case readErr != nil:
			return readErr
		}
		if err := x.flush(); err != nil {
			return err
		}
	}
}

// flush sends what was written and lifts the deadline, which on HTTP/2 would reset the stream while the task is silent.
func (x *exchange) flush() error {
	if err := x.control.Flush(); err != nil {
		return err
	}
	return x.control.SetWriteDeadline(time.Time{})
}
