package jsonlog

import (
	"bytes"
	"fmt"
	"sync"
)

// queue holds the entries of a log whose writer must not wait for the disk. When it is full, new entries
// are dropped, as Docker does with mode=non-blocking.
type queue struct {
	limit int64
	done  chan struct{} // closed when everything was written

	mu      sync.Mutex
	changed sync.Cond // of mu
	waiting []Entry
	size    int64
	dropped int
	closed  bool
}

func newQueue(limit int64, write func(...Entry) error, trouble func(error)) *queue {
	q := &queue{limit: limit, done: make(chan struct{})}
	q.changed.L = &q.mu
	go func() {
		defer close(q.done)
		for {
			entries, dropped := q.take()
			if entries == nil {
				return
			}
			if err := write(entries...); err != nil {
				trouble(err)
			}
			if dropped > 0 {
				trouble(fmt.Errorf("%d log entries were dropped: the disk is slower than the container", dropped))
			}
		}
	}()
	return q
}

// put queues copies of the entries that fit.
func (q *queue) put(entries []Entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range entries {
		if n := int64(len(e.Data)); q.size+n <= q.limit || len(q.waiting) == 0 {
			e.Data = bytes.Clone(e.Data)
			q.waiting = append(q.waiting, e)
			q.size += n
		} else {
			q.dropped++
		}
	}
	q.changed.Signal()
}

// take returns the queued entries; nil when the queue is closed and empty.
func (q *queue) take() ([]Entry, int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) == 0 && !q.closed {
		q.changed.Wait()
	}
	entries, dropped := q.waiting, q.dropped
	q.waiting, q.size, q.dropped = nil, 0, 0
	return entries, dropped
}

// close returns when everything was written.
func (q *queue) close() {
	q.mu.Lock()
	q.closed = true
	q.changed.Signal()
	q.mu.Unlock()
	<-q.done
}
