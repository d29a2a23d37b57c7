package replica

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// State is what the rest of a manager sees of the replicated state. Replica and
// Memory implement it.
type State interface {
	// View returns the newest local state without contacting other managers. It may be stale:
	// another manager may have become leader.
	View() *store.Snapshot
	// Read is a linearizable read: the state includes every write that any manager acknowledged
	// before the call. It waits for a quorum to confirm this manager's leadership, at most as
	// long as a leader without a quorum takes to step down. It returns model.ErrUnconfirmed if
	// this manager is not, or is no longer, the leader.
	Read(ctx context.Context) (*store.Snapshot, error)
	// Follow returns a cursor at the newest state.
	Follow() *Cursor
	// Update runs fn against the newest state and makes its changes durable as one
	// atomic entry. It returns the state that includes them, after they were applied
	// here. fn must be quick, must not block and may run again only if Update is
	// called again. Errors of fn come back as they are and nothing is changed;
	// model.ErrNoLeader when this manager does not lead; Unavailable when leadership
	// was lost while the entry was in flight (it may or may not have been written).
	Update(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error)
}

// Recommended limits for one Update, so that its entry is accepted and does not starve other writers.
const (
	EntryObjects = 1000
	EntryBytes   = maxRequest / 4 * 3 // of the records
)

// commit is one version of the state and the changes that made it. The list is
// linked from old to new, so that what no cursor holds any more is collected.
type commit struct {
	// state is nil once there is a newer commit, so that a slow cursor retains the events but no
	// old state other than its own.
	state  atomic.Pointer[store.Snapshot]
	events []model.Event
	// reset is set when the whole state was replaced (a raft snapshot was restored) and events
	// do not describe the change.
	reset bool
	next  atomic.Pointer[commit]
	done  chan struct{} // closed after next was set
}

func newCommit(s *store.Snapshot, events []model.Event, reset bool) *commit {
	c := &commit{events: events, reset: reset, done: make(chan struct{})}
	c.state.Store(s)
	return c
}

// feed holds the newest commit. Only one goroutine may call publish; the other methods are safe for concurrent use.
type feed struct{ head atomic.Pointer[commit] }

func newFeed(s *store.Snapshot) *feed {
	f := new(feed)
	f.head.Store(newCommit(s, nil, false))
	return f
}

func (f *feed) view() *store.Snapshot { return f.follow().state }

func (f *feed) follow() *Cursor {
	for {
		c := &Cursor{at: f.head.Load()}
		c.state = c.at.state.Load()
		if c.state != nil { // otherwise a newer commit was just published
			return c
		}
	}
}

func (f *feed) publish(s *store.Snapshot, events []model.Event, reset bool) {
	c := newCommit(s, events, reset)
	last := f.head.Swap(c)
	last.next.Store(c)
	last.state.Store(nil)
	close(last.done)
}

// Cursor is a position in the history of the state. It is not safe for concurrent use.
type Cursor struct {
	at    *commit
	state *store.Snapshot // after at
}

// Snapshot returns the state at the cursor.
func (c *Cursor) Snapshot() *store.Snapshot { return c.state }

// Changed is closed once there is something after the cursor.
func (c *Cursor) Changed() <-chan struct{} { return c.at.done }

// Next waits for changes after the cursor, moves it to the newest state and returns
// all changes between. reset means that the state was replaced as a whole and events
// are incomplete: start over from Snapshot. Other cursors share the events, so the
// caller must not modify the slice. The only error is ctx's.
func (c *Cursor) Next(ctx context.Context) (events []model.Event, reset bool, err error) {
	select {
	case <-c.at.done:
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}
	events, reset = c.Drain()
	return events, reset, nil
}

// Drain is Next without waiting: it returns nothing when nothing changed.
func (c *Cursor) Drain() (events []model.Event, reset bool) {
	var parts [][]model.Event
	for {
		for next := c.at.next.Load(); next != nil; next = c.at.next.Load() {
			c.at = next
			parts = append(parts, next.events)
			reset = reset || next.reset
		}
		if s := c.at.state.Load(); s != nil { // otherwise a newer commit was just published
			c.state = s
			if len(parts) == 1 { // the usual case; a leader has dozens of cursors
				return slices.Clip(parts[0]), reset
			}
			return slices.Concat(parts...), reset
		}
	}
}
