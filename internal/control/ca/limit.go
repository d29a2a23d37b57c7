package ca

import (
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Rate limits for unauthenticated callers, which present a join token or the key of an expired
// certificate. Calls beyond them fail with ResourceExhausted, and nodes retry.
const (
	joinBurst = 200
	joinRate  = 50 // per second
	// One address may be a NAT gateway for many nodes.
	sourceBurst = 50
	sourceRate  = 10 // per second
	// maxSources limits the tracked addresses. At the limit, idle ones are evicted; if none is
	// idle, calls from new addresses are rejected.
	maxSources = 10000
)

// limiter rate-limits unauthenticated calls, per address and in total.
type limiter struct {
	all *rate.Limiter

	mu      sync.Mutex
	sources map[string]*rate.Limiter
	swept   time.Time // when idle addresses were last evicted
}

func newLimiter() *limiter {
	return &limiter{all: rate.NewLimiter(joinRate, joinBurst), sources: map[string]*rate.Limiter{}}
}

// admit returns an error if a call from addr (ip:port) exceeds a limit. Calls rejected by the
// per-address limit do not consume the shared budget.
func (l *limiter) admit(addr string, now time.Time) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	source := l.source(host, now)
	if source != nil && !source.AllowN(now, 1) {
		return status.Errorf(codes.ResourceExhausted, "too many join requests from %s; try again", host)
	}
	if source == nil || !l.all.AllowN(now, 1) {
		return status.Error(codes.ResourceExhausted, "too many nodes are joining at once; try again")
	}
	return nil
}

// source returns the limit of an address, nil if there are too many of them.
func (l *limiter) source(host string, now time.Time) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.sources[host]; known != nil {
		return known
	}
	if len(l.sources) >= maxSources && now.Sub(l.swept) >= time.Second { // a flood must not cost a scan for each call
		l.swept = now
		for other, limit := range l.sources {
			if limit.TokensAt(now) >= sourceBurst {
				delete(l.sources, other)
			}
		}
	}
	if len(l.sources) >= maxSources {
		return nil
	}
	l.sources[host] = rate.NewLimiter(sourceRate, sourceBurst)
	return l.sources[host]
}
