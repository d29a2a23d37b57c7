package logflow

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/logs"
)

// Handler is the name of the tunnel handler that serves a LogQuery.
const Handler = "logs"

const (
	// enough is the number of bytes buffered per source at which the source blocks.
	enough = 256 << 10
	// batch is the maximum number of lines emitted at once.
	batch = 256
	// progress is how often the sources' position is reported while no lines are found.
	progress = 500 * time.Millisecond
)

// A Source sends lines through send until it has no more. An error stops the Merger.
type Source func(ctx context.Context, send SendFunc) error

// SendFunc sends lines to the Merger and blocks until the source may send more. A nil argument means that the Merger
// should not wait for this source until it sends again.
type SendFunc func(*skepv1.LogLines) error

// Merger merges the lines of its sources in timestamp order.
type Merger struct {
	order logs.Order
	inbox chan sourceEvent
	group sync.WaitGroup

	mu    sync.Mutex
	began []Source // that Run has not started yet
	woken chan struct{}
}

// sourceEvent is a message from a source.
type sourceEvent struct {
	source int
	lines  *skepv1.LogLines
	more   chan struct{} // closed when the source may send more
	ended  bool
	err    error
}

// NewMerger returns a Merger that holds new lines for up to hold, waiting for older lines from other sources.
func NewMerger(hold time.Duration) *Merger {
	return &Merger{order: logs.Order{Hold: hold}, inbox: make(chan sourceEvent), woken: make(chan struct{}, 1)}
}

// Add adds a source, before Run or while a source of it runs.
func (m *Merger) Add(s Source) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.began = append(m.began, s)
	select {
	case m.woken <- struct{}{}:
	default:
	}
}

// Run calls emit with the lines of all sources, and once with Live set when the backlog has been emitted. It
// returns when all sources have finished, or on the first error.
func (m *Merger) Run(ctx context.Context, emit func(*skepv1.LogLines) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer m.group.Wait()
	defer cancel()
	r := run{Merger: m, waiting: map[int]chan struct{}{}}
	for live, last := false, time.Now(); ; {
		r.start(ctx)
		lines, again := m.order.Next(time.Now(), batch)
		r.release()
		out := &skepv1.LogLines{Lines: lines, Places: r.places}
		if len(lines) == 0 && !live && m.order.Live() {
			live, out.Live = true, true
		}
		if !live && time.Since(last) > progress {
			out.Through = timestamppb.New(m.order.Through())
		}
		if len(lines) > 0 || out.GetLive() || out.GetThrough() != nil || len(r.places) > 0 {
			r.places, last = nil, time.Now()
			if err := emit(out); err != nil {
				return err
			}
			continue
		}
		if r.running == 0 && again.IsZero() {
			return nil
		}
		if err := r.wait(ctx, again); err != nil {
			return err
		}
	}
}

// run is the state owned by Run's goroutine.
type run struct {
	*Merger

	next, running int
	waiting       map[int]chan struct{} // sources that wait until their lines are taken
	places        []*skepv1.LogPlace
}

func (r *run) start(ctx context.Context) {
	r.mu.Lock()
	began := r.began
	r.began = nil
	r.mu.Unlock()
	for _, source := range began {
		id := r.next
		r.next++
		r.running++
		r.order.Begin(id)
		r.group.Go(func() {
			err := source(ctx, func(lines *skepv1.LogLines) error {
				t := sourceEvent{source: id, lines: lines, more: make(chan struct{})}
				if err := r.post(ctx, t); err != nil {
					return err
				}
				select {
				case <-t.more:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
			_ = r.post(ctx, sourceEvent{source: id, ended: true, err: err}) // Run may have returned
		})
	}
}

func (m *Merger) post(ctx context.Context, t sourceEvent) error {
	select {
	case m.inbox <- t:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// release unblocks the sources whose buffered lines have been consumed.
func (r *run) release() {
	for id, more := range r.waiting {
		if r.order.Waiting(id) < enough {
			close(more)
			delete(r.waiting, id)
		}
	}
}

// wait receives the next message from a source. It also returns at again, or when a source is added.
func (r *run) wait(ctx context.Context, again time.Time) error {
	var late <-chan time.Time
	if !again.IsZero() {
		timer := time.NewTimer(time.Until(again))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case t := <-r.inbox:
		switch {
		case t.ended:
			r.running--
			r.order.End(t.source)
			return t.err
		case t.lines == nil:
			r.order.Away(t.source)
		default:
			r.order.Put(t.source, t.lines, time.Now())
			r.places = append(r.places, t.lines.GetPlaces()...)
		}
		r.waiting[t.source] = t.more
	case <-late:
	case <-r.woken:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// NoWait returns the message that a source without lines of its own sends so that the Merger does not wait for it.
func NoWait() *skepv1.LogLines {
	return &skepv1.LogLines{Live: true, Through: timestamppb.New(time.Unix(1<<37, 0))}
}
