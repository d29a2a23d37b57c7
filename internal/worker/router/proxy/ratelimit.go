package proxy

import (
	"math"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// buckets holds a token bucket for each recent client of one service. Services share none, so the clients of one cannot
// displace those of another.
type buckets struct {
	rate  rate.Limit
	burst int

	mu       sync.Mutex
	byClient map[netip.Prefix]*rate.Limiter // at most maxBuckets
}

// bucketsFor returns the buckets for a limit, or nil without one. It keeps the previous ones if the rate is unchanged.
func bucketsFor(limit *RateLimit, previous *buckets) *buckets {
	if limit == nil {
		return nil
	}
	perSecond := rate.Limit(float64(limit.Requests) / limit.Period.Seconds())
	if previous != nil && previous.rate == perSecond && previous.burst == limit.Requests {
		return previous
	}
	return &buckets{rate: perSecond, burst: limit.Requests, byClient: map[netip.Prefix]*rate.Limiter{}}
}

// take takes a token from a client's bucket. If there is none, it returns the seconds until the next.
func (b *buckets) take(client netip.Addr) (retryAfter int, ok bool) {
	key := clientRange(client)
	b.mu.Lock()
	defer b.mu.Unlock()
	now, bucket := time.Now(), b.byClient[key]
	if bucket == nil {
		if len(b.byClient) >= maxBuckets {
			b.evict(now)
		}
		bucket = rate.NewLimiter(b.rate, b.burst)
		b.byClient[key] = bucket
	}
	if bucket.AllowN(now, 1) {
		return 0, true
	}
	return int(math.Ceil((1 - bucket.TokensAt(now)) / float64(b.rate))), false
}

// evict removes the fullest of a few random buckets, so that a client at its limit is the last to be forgotten. Callers
// hold mu.
func (b *buckets) evict(now time.Time) {
	const candidates = 8
	var fullest netip.Prefix
	most, seen := math.Inf(-1), 0
	for client, bucket := range b.byClient {
		if tokens := bucket.TokensAt(now); tokens > most {
			fullest, most = client, tokens
		}
		seen++
		if seen == candidates {
			break
		}
	}
	delete(b.byClient, fullest)
}

// withinRate counts the request against its client's rate limit. If it returns false, it has responded.
func (x *exchange) withinRate() bool {
	retryAfter, ok := x.route.buckets.take(x.client)
	if !ok {
		x.w.Header().Set("Retry-After", strconv.Itoa(retryAfter))
		x.refuse(http.StatusTooManyRequests, "the client has exceeded the rate limit")
	}
	return ok
}
