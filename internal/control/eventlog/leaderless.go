package eventlog

import (
	"sync"
	"time"
)

// minLeaderless is the least time without a leader that the timeline records. An election is shorter.
const minLeaderless = 15 * time.Second

// Leaderless remembers when a manager last had no leader. Nothing can be stored during that time, so the manager records
// it if it is the next leader. The zero value is ready for use, and outlives a recovery of the quorum.
type Leaderless struct {
	mu       sync.Mutex
	led      bool // whether the manager has a leader
	from, to time.Time
}

// observe notes whether the manager has a leader at now.
func (l *Leaderless) observe(hasLeader bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.led && !hasLeader:
		l.from, l.to = now, time.Time{}
	case !l.led && hasLeader:
		l.to = now
	}
	l.led = hasLeader
}

// take returns the beginning of the time without a leader that has just ended, once.
func (l *Leaderless) take(now time.Time) (from time.Time, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	from, l.from = l.from, time.Time{}
	justEnded := l.to.IsZero() || now.Sub(l.to) < minLeaderless
	return from, !from.IsZero() && justEnded && now.Sub(from) >= minLeaderless
}

// ObserveLeader notes whether this manager has a leader.
func (r *Recorder) ObserveLeader(hasLeader bool) { r.cfg.Leaderless.observe(hasLeader, r.cfg.Clock()) }
