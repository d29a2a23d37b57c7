package proxy

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"
)

// This file decides which tasks a request is tried on.

// connectKey is the context key of a timeout that replaces connectTimeout.
type connectKey struct{}

// tryTasks sends a request to tasks until one responds, and relays the response. The tasks that do not answer a connection
// attempt are tried in rounds, with a growing timeout: a packet may be lost, or their listen backlog may be full.
func (x *exchange) tryTasks(out *http.Request, upgrade bool) (failure error) {
	var failed, silent []*task
	timeout, limit := connectTimeout, min(cmp.Or(x.route.service.Timeout, progressTimeout), progressTimeout)
	for silentSince := (time.Time{}); len(failed) < maxAttempts; {
		t, current, err := x.route.pool.acquire(x, slices.Concat(failed, silent))
		if errors.Is(err, errMaintenance) {
			_, moved := x.followRoute(current) // the host may be another stack's by now
			return cmp.Or(moved, err)
		}
		if errors.Is(err, errAllTried) && len(silent) > 0 {
			silent, timeout = nil, min(2*timeout, maxConnectTimeout)
			continue
		}
		if err != nil {
			return cmp.Or(failure, err)
		}
		earlier := x.route
		mustCheck, err := x.followRoute(current)
		if err != nil {
			t.release()
			return err
		}
		if mustCheck {
			t.release() // the check may take long
			out = x.readmit(out, earlier)
			if out == nil {
				return nil
			}
			continue
		}
		if failure != nil { // the transport may still read the request of an earlier attempt
			out = out.WithContext(context.WithValue(x.r.Context(), connectKey{}, timeout))
		}
		setTarget(out, t.protocol, x.route.authority)
		switch failure = x.attempt(t, out, upgrade); {
		case failure == nil || !x.repeatable(failure):
			return failure
		case !unanswered(failure):
			failed = append(failed, t)
		case !silentSince.IsZero() && time.Since(silentSince) >= limit:
			return failure
		default:
			silent, silentSince = append(silent, t), cmp.Or(silentSince, time.Now())
		}
	}
	return failure
}

// unanswered reports whether a task has neither accepted nor refused a request.
func unanswered(err error) bool {
	unsent, _ := errors.AsType[connectError](err)
	cause, ok := errors.AsType[net.Error](unsent.error)
	return ok && cause.Timeout() || errors.Is(err, errUnreachable)
}

// safe reports whether a request may be repeated although a task may have received it.
func (x *exchange) safe() bool {
	return x.upload == nil && (x.r.Method == http.MethodGet || x.r.Method == http.MethodHead)
}

// repeatable reports whether a failed request may be sent again.
func (x *exchange) repeatable(err error) bool {
	if x.statusOf(err) != http.StatusBadGateway || x.upload != nil && x.upload.started.Load() && x.shortBody == nil {
		return false
	}
	_, unsent := errors.AsType[connectError](err)
	return unsent || x.safe()
}

// roundTrip sends a request to a task. A safe one fails with errUnreachable if the task's node stops responding before the
// response begins, and another task can take it. It may replace the context of out, which ends with the client's request.
func (x *exchange) roundTrip(t *task, out *http.Request) (*http.Response, error) {
	if t.protocol == HTTP && isGRPC(out) {
		switch h2c, err := t.acceptsH2C(out.Context(), out.URL.Host); {
		case err != nil:
			return nil, err
		case h2c:
			x.upload.allowSilence()
			return t.grpc.RoundTrip(out)
		}
	}
	if x.direct(t, out) {
		return x.sendDirect(t, out)
	}
	if !x.safe() {
		return t.transport.RoundTrip(out)
	}
	var ctx context.Context
	ctx, x.cancel = context.WithCancelCause(out.Context())
	*out = *out.WithContext(ctx) // which allocates nothing
	t.link.await(&x.cancel)
	response, err := t.transport.RoundTrip(out)
	if t.link.done(&x.cancel); errors.Is(context.Cause(ctx), errUnreachable) {
		if err == nil {
			_ = response.Body.Close()
		}
		response, err = nil, errUnreachable
	}
	return response, err
}
