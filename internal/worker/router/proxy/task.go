package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// taskSpec is everything that a task's connections depend on.
type taskSpec struct {
	Task

	protocol Protocol
	timeout  time.Duration
}

// task holds the connections to one task and its counters. Connections are never shared by address, because the swarm
// gives the address of a stopped task to a new one.
type task struct {
	taskSpec

	proxy      *Proxy
	session    string // the value of the cookie of its sticky sessions
	transport  *http.Transport
	direct     directPools
	link       *link
	removed    atomic.Bool
	avoidUntil atomic.Pointer[time.Time] // nil unless a connection failed
	// transportUntil is the end of the last transportPeriod, or nil.
	transportUntil atomic.Pointer[time.Time]
	// grpc is the transport for h2c beside HTTP/1.1, and h2c holds the results of acceptsH2C by authority.
	grpc *http.Transport
	h2c  sync.Map

	inFlight, requests, failures, elapsed atomic.Int64
}

// TaskStats are the counters of one task, since the router learned of it. Upgraded connections count until the upgrade.
type TaskStats struct {
	ServiceID, TaskID string
	InFlight          int64
	// Requests counts completed requests, and Failures those with status 5xx or a failed connection. Requests whose
	// client disconnected before the response count as neither.
	Requests, Failures int64
	// Elapsed is the sum of the durations of Requests. Its growth per second is the mean number in flight.
	Elapsed time.Duration
}

func newTask(p *pool, spec taskSpec) *task {
	t := &task{taskSpec: spec, proxy: p.proxy, session: shortDigest(spec.ID)}
	t.link = &link{conns: map[*taskConn]struct{}{}, waiting: map[*context.CancelCauseFunc]struct{}{}, failOver: func() bool {
		t.avoid()
		return slices.ContainsFunc(p.members.Load().tasks, func(other *task) bool { return !other.avoided() })
	}}
	t.transport, t.grpc = t.newTransport(spec.protocol), t.newTransport(H2C)
	return t
}

func (t *task) newTransport(protocol Protocol) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(protocol != H2C)
	protocols.SetHTTP2(protocol == HTTPS)
	protocols.SetUnencryptedHTTP2(protocol == H2C)
	dial := func(ctx context.Context, _, authority string) (net.Conn, error) {
		return t.dial(ctx, authority, true)
	}
	return &http.Transport{
		Protocols: protocols, DialContext: dial, DialTLSContext: dial, DisableCompression: true,
		MaxIdleConnsPerHost: maxPooled, IdleConnTimeout: pooledTimeout, MaxResponseHeaderBytes: maxHeaderBytes,
		ResponseHeaderTimeout: t.timeout, ExpectContinueTimeout: time.Second,
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: downloadWindow, MaxReadFrameSize: maxFrameBytes},
	}
}

// connectError is a failure to connect to a task, which has therefore received nothing of the request.
type connectError struct{ error }

// dial connects to the task for a route's authority. A connection that is not pooled is for an upgrade, and so for
// HTTP/1.1.
func (t *task) dial(ctx context.Context, authority string, pooled bool) (net.Conn, error) {
	name, portText, _ := net.SplitHostPort(authority) // made by authorityOf
	port, _ := strconv.ParseUint(portText, 10, 16)
	timeout, _ := ctx.Value(connectKey{}).(time.Duration)
	connecting, cancel := context.WithTimeout(ctx, cmp.Or(timeout, connectTimeout))
	defer cancel()
	c, err := t.proxy.opts.Dial(connecting, "tcp", netip.AddrPortFrom(t.Addr, cmp.Or(uint16(port), t.Port)).String())
	alpn := []string{"http/1.1"}
	if err == nil && pooled {
		c, alpn = t.link.add(c), []string{"h2", "http/1.1"}
	}
	if err == nil && t.protocol == HTTPS {
		c, err = handshake(ctx, c, name, alpn)
	}
	if err != nil {
		if ctx.Err() == nil {
			t.avoid()
		}
		return nil, connectError{err}
	}
	return c, nil
}

func handshake(ctx context.Context, c net.Conn, serverName string, alpn []string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	secure := tls.Client(c, &tls.Config{
		ServerName: serverName, NextProtos: alpn,
		InsecureSkipVerify: true, //nolint:gosec // tasks have self-signed certificates; the overlay network identifies them
	})
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = c.Close()
		return nil, err
	}
	return secure, nil
}

func (t *task) avoid() { t.avoidUntil.Store(new(time.Now().Add(avoidFor))) }

func (t *task) avoided() bool {
	until := t.avoidUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// acquire counts a request as in flight, unless the task was removed. It counts first, so that a caller of remove
// either sees the request or prevents it.
func (t *task) acquire() bool {
	t.inFlight.Add(1)
	if t.removed.Load() {
		t.release()
		return false
	}
	return true
}

func (t *task) release() {
	if t.inFlight.Add(-1) == 0 && t.removed.Load() {
		t.transport.CloseIdleConnections()
		t.grpc.CloseIdleConnections()
		t.proxy.notify()
	}
}

// finish records the status of a request that was acquired at start, and releases it.
func (t *task) finish(start time.Time, status int) {
	if status != statusClientGone {
		t.requests.Add(1)
		t.elapsed.Add(int64(time.Since(start)))
	}
	if status >= http.StatusInternalServerError {
		t.failures.Add(1)
	}
	t.release()
}

// remove stops new requests. The last request in flight closes the remaining connections.
func (t *task) remove() {
	t.removed.Store(true)
	t.direct.closeIdle()
	t.transport.CloseIdleConnections()
	t.grpc.CloseIdleConnections()
}

func (t *task) stats(serviceID string) TaskStats {
	return TaskStats{
		ServiceID: serviceID, TaskID: t.ID, InFlight: t.inFlight.Load(), Requests: t.requests.Load(), Failures: t.failures.Load(),
		Elapsed: time.Duration(t.elapsed.Load()),
	}
}
