// Package backoff computes exponentially growing delays between retries or polls, and waits for them. The caller
// decides which errors to retry and what to log. A Policy is a value; a Backoff belongs to one goroutine.
package backoff

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

// growth is how much longer each delay is than the one before, unless a policy says
// otherwise.
const growth = 2

// Policy says how long the delays between attempts are.
type Policy struct {
	// First is the delay after the first failure. Required.
	First time.Duration
	// Max is the longest delay; zero keeps all delays at First.
	Max time.Duration
	// Growth is how many times longer each delay is than the one before; zero means 2.
	Growth float64
	// Jitter is the part of each delay that is left to chance, from 0 to 1, so that many who
	// failed together do not come back together. It only shortens: at 1 a delay lasts between
	// nothing and its full length.
	Jitter float64
	// Good is how long an attempt has to last to count as a success, though it failed in the
	// end: the delays begin at First again after it. Zero counts none.
	Good time.Duration
}

// Delay returns the delay after so many failures in a row, without jitter. Nothing has to be
// waited for after none.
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
	if d >= float64(limit) { // infinite too
		return limit
	}
	return time.Duration(d)
}

// Backoff counts the failures of one thing that is tried again and again. Only one goroutine
// may use it.
type Backoff struct {
	policy   Policy
	failures int
	// began is when the attempt began that follows the last delay; zero before any.
	began time.Time
}

// New returns a Backoff for something that is tried for the first time now.
func New(p Policy) *Backoff { return &Backoff{policy: p, began: time.Now()} }

// Next counts a failure and returns how long to wait before the next attempt. The caller
// waits that long: the attempt counts from then on.
func (b *Backoff) Next() time.Duration { return b.NextAfter(0) }

// NextAfter is Next for a failure that came with a time before which no attempt makes sense,
// like the Retry-After of a server: the delay is not shorter than that.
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

// Reset notes a success: the delays begin at First again.
func (b *Backoff) Reset() { b.failures, b.began = 0, time.Now() }

// Wait counts a failure and returns when it is time for the next attempt, with ctx's error
// when that ends first.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Sleep returns after d, with ctx's error when that ends first.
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
