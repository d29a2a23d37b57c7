package verdict

import (
	"slices"
	"time"
)

// DefaultTimeout limits a wait for which a user has set no limit.
const DefaultTimeout = 5 * time.Minute

// Limit is the default time limit of a wait. It does not count the time in which a service waits for an old task to stop,
// which that task's grace period bounds, or for nodes to route to a task, which the leader bounds.
type Limit struct {
	Deadline time.Time
	// pausedAt is the time of the last observation if a service was waiting for either then, and otherwise zero.
	pausedAt time.Time
}

// Extend returns a limit after another observation of the watches.
func Extend(l Limit, watches []Watch, now time.Time) Limit {
	if !l.pausedAt.IsZero() {
		l.Deadline, l.pausedAt = l.Deadline.Add(now.Sub(l.pausedAt)), time.Time{}
	}
	if slices.ContainsFunc(watches, pausesLimit) {
		l.pausedAt = now
	}
	return l
}

func pausesLimit(w Watch) bool {
	isBounded := w.Last.GetAwaitsStop() || w.Last.GetUnrouted() > 0
	return w.Verdict.IsOpen() && !w.isStale && isBounded
}
