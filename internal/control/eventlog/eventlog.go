// Package eventlog writes the event timeline. Package core/status/timeline derives and stores the events.
//
// Every manager derives the events of each change, and holds them in memory until the stored timeline covers them. Only
// the leader writes, so its successor adds what it had not written yet, and nothing twice. The leader also evaluates the
// swarm's health, and records when problems begin and end.
package eventlog

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// batchDelay is how long events are collected for one write.
	batchDelay = time.Second
	// maxPending bounds the events that wait for a write. Further ones are dropped, and their number is logged.
	maxPending = 50_000
)

// Config is what a Recorder needs. All fields but Problems, Leaderless and Clock are required.
type Config struct {
	State replica.State
	// NodeID identifies this manager.
	NodeID string
	// Problems returns the problems in a snapshot, with all their names and without the output of containers.
	Problems func(context.Context, *store.Snapshot) []*skepv1.Problem
	// Leaderless knows when this manager had no leader.
	Leaderless *Leaderless
	// Clock replaces time.Now.
	Clock func() time.Time
	Log   *slog.Logger
}

// Recorder derives events on one manager, and writes them while that is the leader.
type Recorder struct {
	cfg  Config
	wake chan struct{} // has a value if pending has grown

	mu      sync.Mutex
	pending []timeline.Entry // replaced or appended to, never modified
	through uint64           // the raft index up to which pending is complete
}

// New returns a Recorder.
func New(cfg Config) *Recorder {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	cfg.Leaderless = cmp.Or(cfg.Leaderless, new(Leaderless))
	return &Recorder{cfg: cfg, wake: make(chan struct{}, 1)}
}

// Follow derives events until ctx ends. It runs on every manager.
func (r *Recorder) Follow(ctx context.Context) {
	var pending []timeline.Entry
	for cursor := r.cfg.State.Follow(); ; {
		from := cursor.Snapshot().Index()
		changes, _, err := cursor.Next(ctx) // what a restored snapshot skips, the leader of that time has seen
		if err != nil {
			return
		}
		s := cursor.Snapshot()
		fresh := timeline.Derive(s, from, changes, r.cfg.Clock())
		written := slices.ContainsFunc(changes, timeline.Concerns)
		pending = append(pending, fresh...)
		if written {
			pending = timeline.Unstored(s, slices.Clone(pending))
		}
		if over := len(pending) - maxPending; over > 0 {
			r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "events dropped from the timeline", slog.Int("count", over))
			pending = pending[:maxPending]
		}
		r.mu.Lock()
		r.pending, r.through = pending, s.Index()
		r.mu.Unlock()
		if len(fresh) > 0 {
			select {
			case r.wake <- struct{}{}:
			default:
			}
		}
	}
}

// Run writes events for one term of leadership.
func (r *Recorder) Run(ctx context.Context) error {
	if err := r.awaitName(ctx); err != nil {
		return err
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan []*skepv1.Event)
	if r.cfg.Problems != nil {
		watcher.Go(func() { r.watchProblems(ctx, found) })
	}
	var problems []*skepv1.Event
	if from, ok := r.cfg.Leaderless.take(r.cfg.Clock()); ok {
		problems = timeline.Leaderless(r.cfg.State.View(), r.cfg.NodeID, from, r.cfg.Clock())
	}
	for began := r.cfg.Clock(); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(batchDelay):
		}
		r.mu.Lock()
		pending, through := r.pending, r.through
		r.mu.Unlock()
		_, err := r.cfg.State.Update(ctx, func(tx *store.Tx) error {
			// The change of leader comes after what happened under the former one.
			i := slices.IndexFunc(pending, func(e timeline.Entry) bool { return !e.Event.GetTime().AsTime().Before(began) })
			if i < 0 {
				i = len(pending)
			}
			entries := slices.Concat(pending[:i], timeline.Leading(tx.Snapshot(), r.cfg.NodeID, began), pending[i:])
			for _, e := range problems {
				entries = append(entries, timeline.Entry{Event: e, Index: tx.Snapshot().Index() + 1})
			}
			return timeline.Append(tx, rand.Reader, entries, through, r.cfg.NodeID)
		})
		if ctx.Err() != nil || model.KindOf(err) == model.Unavailable {
			return cmp.Or(ctx.Err(), fmt.Errorf("write events: %w", err))
		} else if err != nil { // the swarm works without its timeline
			r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "events not written to the timeline", slog.Any("error", err))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.wake:
			problems = nil
		case problems = <-found:
		}
	}
}

// awaitName waits until this manager has a name.
func (r *Recorder) awaitName(ctx context.Context) error {
	cursor := r.cfg.State.Follow()
	for cursor.Snapshot().Node(r.cfg.NodeID).GetDescription() == nil {
		if _, _, err := cursor.Next(ctx); err != nil {
			return err
		}
	}
	return nil
}
