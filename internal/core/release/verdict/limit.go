package verdict

import (
	"slices"
	"time"
)

// DefaultTimeout limits a wait for which a user has set no limit.
const DefaultTimeout = 5 * time.Minute

// Limit is the default time limit of a wait. It does not count the time in which a service waits for an old task to stop,
// which that task's grace period bounds.
type Limit struct {
	Deadline time.Time
	// pausedAt is the time of the last observation if a service was waiting for a stop then, and otherwise zero.
	pausedAt time.Time
}

// Extend returns a limit after another observation of the watches.
func Extend(l Limit, watches []Watch, now time.Time) Limit {
	if !l.pausedAt.IsZero() {
		l.Deadline, l.pausedAt = l.Deadline.Add(now.Sub(l.pausedAt)), time.Time{}
	}
	if slices.ContainsFunc(watches, func(w Watch) bool { return w.Verdict.IsOpen() && !w.isStale && w.Last.GetAwaitsStop() }) {
		l.pausedAt = now
	}
	return l
}
