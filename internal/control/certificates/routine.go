package certificates

import (
	"context"
	"time"
)

// routine is a goroutine that its owner can wake and stop.
type routine struct {
	cancel context.CancelFunc
	done   chan struct{}
	woken  chan struct{} // holds at most one signal; further ones merge with it
}

func (r *routine) start(ctx context.Context, run func(context.Context)) {
	ctx, r.cancel = context.WithCancel(ctx)
	r.done, r.woken = make(chan struct{}), make(chan struct{}, 1)
	go func() {
		defer close(r.done)
		run(ctx)
	}()
}

// stop returns when the goroutine has ended.
func (r *routine) stop() {
	r.cancel()
	<-r.done
}

func (r *routine) wake() {
	select {
	case r.woken <- struct{}{}:
	default:
	}
}

// sleep waits for d, for wake, or for ctx to end. It reports whether d has passed.
func (r *routine) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-r.woken:
	case <-ctx.Done():
	}
	return false
}
