// Package keyed provides one lock per key, and a semaphore that keys share. A caller can stop waiting for either. Each
// owns its state and keeps nothing for keys that are not held.
package keyed

import (
	"context"
	"slices"
	"sync"
)

// Locks has a lock for each key. The zero value is ready for use.
type Locks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // each is closed when its lock is released
}

// Lock waits until no other caller holds the key.
func (l *Locks) Lock(ctx context.Context, key string) (unlock func(), err error) {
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

// LockAll locks several keys, in an order in which two callers never wait for each other.
func (l *Locks) LockAll(ctx context.Context, keys []string) (unlock func(), _ error) {
	var held []func()
	unlock = func() {
		for _, release := range held {
			release()
		}
	}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		release, err := l.Lock(ctx, key)
		if err != nil {
			unlock()
			return nil, err
		}
		held = append(held, release)
	}
	return unlock, nil
}
