package agent

import (
	"context"
	"sync"
)

// keyedLocks has a lock for each key. The zero value is ready for use.
type keyedLocks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // each is closed when its lock is released
}

// lock waits until no other caller holds the key.
func (l *keyedLocks) lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		l.mu.Lock()
		others := l.held[key]
		if others == nil {
			if l.held == nil {
				l.held = map[string]chan struct{}{}
			}
			mine := make(chan struct{})
			l.held[key] = mine
			l.mu.Unlock()
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.held, key)
				close(mine)
			}, nil
		}
		l.mu.Unlock()
		select {
		case <-others:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
