package replica

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// Memory is a State without raft, disk or peers: one process that always leads. Tests
// and simulations of what runs on top of a State use it.
type Memory struct {
	// Clock returns the time that is stamped on records. Nil is time.Now.
	Clock func() time.Time

	mu    sync.Mutex
	index uint64
	feed  *feed
}

// NewMemory returns a Memory that holds initial.
func NewMemory(initial *store.Snapshot) *Memory {
	return &Memory{index: initial.Index() + 10, feed: newFeed(initial)}
}

// View returns the newest state.
func (m *Memory) View() *store.Snapshot { return m.feed.view() }

// Read returns the newest state. It fails only with ctx's error.
func (m *Memory) Read(ctx context.Context) (*store.Snapshot, error) { return m.feed.view(), ctx.Err() }

// Follow returns a cursor at the newest state.
func (m *Memory) Follow() *Cursor { return m.feed.follow() }

// Update implements State. It fails only with fn's error, ctx's error, or if the entry is too large.
func (m *Memory) Update(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now
	if m.Clock != nil {
		now = m.Clock
	}
	tx := store.Begin(m.feed.view(), m.index, now())
	if err := fn(tx); err != nil {
		return nil, err
	}
	if tx.Empty() {
		return m.feed.view(), nil
	}
	if n := proto.Size(&api.InternalRaftRequest{Action: tx.Actions()}); n > maxRequest {
		return nil, tooLarge(n)
	}
	m.index++
	s := tx.Commit(m.index)
	m.feed.publish(s, tx.Events(), false)
	return s, nil
}
