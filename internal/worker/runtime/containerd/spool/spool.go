// Package spool carries the output of a process to a client that may read slowly.
//
// While the process runs, a slow client slows it down. After it has exited, containerd and the shim wait only a few
// seconds for its pipes to drain, because a background child may hold them open for ever. So from the exit on, a Queue
// accepts all that the pipes can hold, and delivers it at the client's pace. A Queue may be used from any goroutine.
package spool

import (
	"context"
	"io"
	"sync"
)

const (
	// window is how many bytes of one stream may be queued while the process runs.
	window = 64 << 10
	// remainder is how many more are accepted after its exit. It exceeds the capacity of the pipes and sockets
	// between the process and the daemon, even if a pipe was enlarged to 1 MiB.
	remainder = 4 << 20
)

// Queue delivers the writes to its writers in order. Create one with New.
type Queue struct {
	mu      sync.Mutex
	changed sync.Cond
	chunks  []chunk // the first one is being delivered
	limit   int     // bytes per stream
	err     error   // why delivery has stopped
}

type chunk struct {
	from *stream
	data []byte
}

// stream is one writer of a Queue.
type stream struct {
	q      *Queue
	to     io.Writer
	queued int    // guarded by q.mu
	spare  []byte // of a delivered chunk, for the next; guarded by q.mu
}

// New returns a Queue that stops delivering when ctx ends. Call release when it is no longer used.
func New(ctx context.Context) (q *Queue, release func()) {
	q = &Queue{limit: window}
	q.changed.L = &q.mu
	ctx, release = context.WithCancel(ctx)
	context.AfterFunc(ctx, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.fail(ctx.Err())
	})
	return q, release
}

// Writer returns a writer whose data is delivered to w, or nil if w is nil.
func (q *Queue) Writer(w io.Writer) io.Writer {
	if w == nil {
		return nil
	}
	return &stream{q: q, to: w}
}

// Exited makes room for the remaining output of a process that has exited.
func (q *Queue) Exited() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limit = window + remainder
	q.changed.Broadcast()
}

// Flush waits until everything is delivered, or returns the reason why it cannot be.
func (q *Queue) Flush() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.chunks) > 0 && q.err == nil {
		q.changed.Wait()
	}
	return q.err
}

// Write queues p. It blocks while the stream's share of the queue is full.
func (s *stream) Write(p []byte) (int, error) {
	q := s.q
	q.mu.Lock()
	defer q.mu.Unlock()
	for s.queued >= q.limit && q.err == nil {
		q.changed.Wait()
	}
	if q.err != nil {
		return 0, q.err
	}
	s.queued += len(p)
	q.chunks, s.spare = append(q.chunks, chunk{s, append(s.spare[:0], p...)}), nil
	if len(q.chunks) == 1 {
		go q.deliver()
	}
	return len(p), nil
}

// deliver writes chunks until the queue is empty or has failed.
func (q *Queue) deliver() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.chunks) > 0 && q.err == nil {
		c := q.chunks[0]
		q.mu.Unlock()
		_, err := c.from.to.Write(c.data)
		q.mu.Lock()
		q.chunks[0] = chunk{}
		q.chunks = q.chunks[1:]
		c.from.queued -= len(c.data)
		c.from.spare = c.data
		if err != nil {
			q.fail(err)
		}
		q.changed.Broadcast()
	}
}

// fail stops the delivery. The caller holds mu.
func (q *Queue) fail(err error) {
	if q.err == nil {
		q.err = err
	}
	q.changed.Broadcast()
}
