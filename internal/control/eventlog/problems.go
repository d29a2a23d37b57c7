package eventlog

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

const (
	// busyInterval is the time between evaluations of the problems while one is open or the state changes, and
	// idleInterval that in a swarm at rest.
	busyInterval = 5 * time.Second
	idleInterval = 30 * time.Second
	// settleTime is how long after a change the swarm counts as busy, because problems begin after a grace period.
	settleTime = 20 * time.Second
	// costFactor keeps the evaluations of a large swarm below a hundredth of a CPU.
	costFactor = 100
)

// watchProblems sends the events for the beginnings and ends of problems, until ctx ends.
func (r *Recorder) watchProblems(ctx context.Context, found chan<- []*skepv1.Event) {
	cursor := r.cfg.State.Follow()
	open := timeline.OpenProblems(cursor.Snapshot())
	evaluated, changed, interval := time.Now(), time.Now(), busyInterval
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		events, reset := cursor.Drain()
		if reset || slices.ContainsFunc(events, func(e model.Event) bool { return !timeline.Concerns(e) }) {
			changed = time.Now()
		}
		s := cursor.Snapshot()
		idle := !open.Any() && time.Since(changed) > settleTime && time.Since(evaluated) < idleInterval
		if idle {
			continue
		}
		evaluated = time.Now()
		fresh := open.Update(s, r.cfg.Problems(ctx, s), r.cfg.Clock())
		interval = max(busyInterval, costFactor*time.Since(evaluated))
		if len(fresh) == 0 {
			continue
		}
		select {
		case found <- fresh:
		case <-ctx.Done():
			return
		}
	}
}
