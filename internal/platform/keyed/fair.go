package keyed

import (
	"context"
	"slices"
	"sync"
)

// Fair is a semaphore whose places are shared among keys. A key that has none gets one at once, also beyond the limit, so
// no key can keep another from making progress. A free place goes to the key that has the fewest.
type Fair struct {
	limit int

	mu      sync.Mutex
	used    int
	held    map[string]int
	waiting map[string][]*waiter // the oldest first
	arrived uint64
}

type waiter struct {
	number   uint64
	admitted chan struct{}
}

// NewFair returns a semaphore with a number of places.
func NewFair(limit int) *Fair {
	return &Fair{limit: limit, held: map[string]int{}, waiting: map[string][]*waiter{}}
}

// Acquire waits for a place.
func (f *Fair) Acquire(ctx context.Context, key string) (release func(), err error) {
	f.mu.Lock()
	f.arrived++
	w := &waiter{f.arrived, make(chan struct{})}
	f.waiting[key] = append(f.waiting[key], w)
	f.admit()
	f.mu.Unlock()
	release = func() { f.leave(key, w) }
	select {
	case <-w.admitted:
		return release, nil
	case <-ctx.Done():
		release()
		return nil, ctx.Err()
	}
}

// leave gives up a waiter's place, or its position in the queue.
func (f *Fair) leave(key string, w *waiter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-w.admitted:
		f.used--
		f.held[key]--
		if f.held[key] == 0 {
			delete(f.held, key)
		}
		f.admit()
	default:
		f.setQueue(key, slices.DeleteFunc(f.waiting[key], func(o *waiter) bool { return o == w }))
	}
}

func (f *Fair) setQueue(key string, queue []*waiter) {
	f.waiting[key] = queue
	if len(queue) == 0 {
		delete(f.waiting, key)
	}
}

// admit hands out the places that are free.
func (f *Fair) admit() {
	for {
		var next *waiter
		var key string
		for k, queue := range f.waiting {
			if next == nil || f.held[k] < f.held[key] || f.held[k] == f.held[key] && queue[0].number < next.number {
				next, key = queue[0], k
			}
		}
		if next == nil || f.used >= f.limit && f.held[key] > 0 {
			return
		}
		f.used++
		f.held[key]++
		f.setQueue(key, f.waiting[key][1:])
		close(next.admitted)
	}
}
