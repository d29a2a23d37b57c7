package certificates

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// requestsPerSecond is below the 20 that Let's Encrypt allows for its most limited endpoints.
	requestsPerSecond = 10
	maxResponseBytes  = 1 << 20
)

// transport sends requests to an authority. It paces them, and reads the headers that package acme does not expose.
type transport struct {
	next    http.RoundTripper
	limiter *rate.Limiter
	clock   func() time.Time

	mu sync.Mutex
	// date is the authority's time at the local, monotonic time dateAt; zero until a response has a Date header.
	date, dateAt time.Time
}

// newTransport returns a transport that trusts the certificates in root, or without any, those of the host.
func newTransport(cfg Config, root string) *transport {
	t := &transport{next: cfg.Transport, limiter: rate.NewLimiter(requestsPerSecond, requestsPerSecond), clock: cfg.Clock}
	if t.next != nil {
		return t
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if root != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(root))
	}
	t.next = &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, TLSHandshakeTimeout: 15 * time.Second,
		DialContext:           (&net.Dialer{Timeout: 15 * time.Second}).DialContext,
		ResponseHeaderTimeout: 30 * time.Second, IdleConnTimeout: 30 * time.Second,
	}
	return t
}

// now returns the authority's time, or the leader's if the authority sends none.
func (t *transport) now() time.Time {
	t.mu.Lock()
	date, at := t.date, t.dateAt
	t.mu.Unlock()
	if date.IsZero() {
		return t.clock()
	}
	return date.Add(time.Since(at))
}

// RoundTrip implements [http.RoundTripper].
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	demand, _ := req.Context().Value(retryAfterKey{}).(*retryAfter)
	if demand != nil && demand.refusal != nil {
		return nil, demand.refusal // package acme repeats requests at once after server errors
	}
	if req.URL.Scheme != "https" {
		return nil, errors.New("the authority refers to a URL without TLS")
	}
	if err := t.limiter.Wait(req.Context()); err != nil {
		return nil, err
	}
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponseBytes)
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		t.mu.Lock()
		if t.date.IsZero() || date.Sub(t.date.Add(time.Since(t.dateAt))).Abs() > 2*time.Second { // the header has whole seconds
			t.date, t.dateAt = date, time.Now()
		}
		t.mu.Unlock()
	}
	if demand != nil {
		demand.read(resp, t.now())
	}
	return resp, nil
}

// CloseIdleConnections is called by [http.Client].
func (t *transport) CloseIdleConnections() {
	if next, ok := t.next.(*http.Transport); ok {
		next.CloseIdleConnections()
	}
}

type retryAfterKey struct{}

// retryAfter receives the Retry-After header of a sequence of requests.
type retryAfter struct {
	// wait is that of the last response.
	wait time.Duration
	// refusal is set if that response was an error. No more requests are sent then.
	refusal error
}

func withRetryAfter(ctx context.Context) (context.Context, *retryAfter) {
	r := new(retryAfter)
	return context.WithValue(ctx, retryAfterKey{}, r), r
}

func (r *retryAfter) read(resp *http.Response, now time.Time) {
	r.wait = 0
	header := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(header, 10, 31); err == nil {
		r.wait = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header); err == nil {
		r.wait = max(at.Sub(now), 0)
	}
	if r.wait > 0 && (resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode >= http.StatusInternalServerError) {
		r.refusal = errors.New("the authority answers with HTTP " + resp.Status)
	}
}
