// Package backoff computes exponentially growing delays between retries or polls, and waits for them. The caller
// decides which errors to retry and what to log. A Policy is a value; a Backoff belongs to one goroutine.
package backoff

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

// growth is the default multiplier between consecutive delays.
const growth = 2

// Policy defines the delays between attempts.
type Policy struct {
	// First is the delay after the first failure. Required.
	First time.Duration
	// Max is the longest delay; zero keeps all delays at First.
	Max time.Duration
	// Growth is how many times longer each delay is than the one before; zero means 2.
	Growth float64
	// Jitter is the randomized fraction of each delay, from 0 to 1, so that clients that failed together do not retry
	// together. It only shortens delays: at 1, a delay is between zero and its full length.
	Jitter float64
	// Good is how long an attempt must last to reset the delay to First, even though it eventually failed. Zero
	// disables the reset.
	Good time.Duration
}

// Delay returns the delay after the given number of consecutive failures, without jitter. It is zero for no
// failures.
func (p Policy) Delay(failures int) time.Duration {
	if failures <= 0 {
		return 0
	}
	longer := p.Growth
	if longer == 0 {
		longer = growth
	}
	limit := max(p.First, p.Max)
	d := float64(p.First) * math.Pow(longer, float64(failures-1))
	if d >= float64(limit) { // includes +Inf
		return limit
	}
	return time.Duration(d)
}

// Backoff counts the consecutive failures of one retried operation. It is not safe for concurrent use.
type Backoff struct {
	policy   Policy
	failures int
	// began is the start time of the current attempt.
	began time.Time
}

// New returns a Backoff for an operation whose first attempt starts now.
func New(p Policy) *Backoff { return &Backoff{policy: p, began: time.Now()} }

// Next records a failure and returns the delay before the next attempt, which is assumed to start after exactly
// that delay.
func (b *Backoff) Next() time.Duration { return b.NextAfter(0) }

// NextAfter is like Next, but the delay is no shorter than least, such as a server's Retry-After.
func (b *Backoff) NextAfter(least time.Duration) time.Duration {
	now := time.Now()
	if b.policy.Good > 0 && now.Sub(b.began) >= b.policy.Good {
		b.failures = 0
	}
	b.failures++
	d := b.policy.Delay(b.failures)
	d -= time.Duration(rand.Float64() * min(max(b.policy.Jitter, 0), 1) * float64(d))
	d = max(d, least)
	b.began = now.Add(d)
	return d
}

// Failures returns how many attempts have failed in a row.
func (b *Backoff) Failures() int { return b.failures }

// Reset records a success and resets the delay to First.
func (b *Backoff) Reset() { b.failures, b.began = 0, time.Now() }

// Wait records a failure and sleeps until the next attempt is due. It returns ctx.Err() if ctx is done first.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Sleep waits for d. It returns ctx.Err() if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
