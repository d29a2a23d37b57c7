// Package connlimit bounds the connections of clients that have not authenticated. At the limit, the oldest is closed: a
// legitimate client finishes in a few round trips, so those that hold connections open are evicted first. Thus they can
// neither exhaust a daemon's file descriptors and memory, nor lock other clients out.
//
// Each listener owns its pools, and decides when a connection leaves them. A Pool is safe for concurrent use.
package connlimit

import (
	"container/list"
	"io"
	"sync"
)

// Pool is a bounded set of connections, oldest first.
type Pool struct {
	limit int

	mu    sync.Mutex
	conns list.List
}

// NewPool returns a pool for at most limit connections.
func NewPool(limit int) *Pool { return &Pool{limit: limit} }

// Add adds a connection, and closes the oldest if the pool is full. A connection that is added several times takes as
// many places. remove frees this one, and may be called more than once.
func (p *Pool) Add(c io.Closer) (remove func()) {
	p.mu.Lock()
	e := p.conns.PushBack(c)
	var oldest io.Closer
	if p.conns.Len() > p.limit {
		oldest, _ = p.conns.Remove(p.conns.Front()).(io.Closer)
	}
	p.mu.Unlock()
	if oldest != nil {
		_ = oldest.Close() // its owner gets the error of its next read
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.conns.Remove(e) // no-op if already removed
	}
}

// Len returns the number of connections.
func (p *Pool) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conns.Len()
}
