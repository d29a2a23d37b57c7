package agent

import (
	"sync"
	"time"
)

// stallGuard keeps a stalled disk from blocking the agent, which must go on reporting to the managers. The zero value is
// ready for use and safe for concurrent use.
type stallGuard struct {
	mu sync.Mutex
	// overdue is closed when the last write that has timed out has ended; nil if there has been none.
	overdue chan struct{}
}

// stalled reports whether a write has been hanging for hangTimeout.
func (g *stallGuard) stalled() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-g.overdue:
		return false
	default:
		return g.overdue != nil
	}
}

// do runs a write, and waits for it unless the disk is stalled. Writes that return errDiskHangs still take effect when the
// disk recovers, in their order: otherwise a restarted daemon could start a task that it has reported as ended.
func (g *stallGuard) do(write func() error) error {
	if g.stalled() {
		g.enqueue(func() { _ = write() }) // the caller has been told that it failed
		return errDiskHangs
	}
	done := make(chan error, 1)
	go func() { done <- write() }()
	timeout := time.NewTimer(hangTimeout)
	defer timeout.Stop()
	select {
	case err := <-done:
		return err
	case <-timeout.C:
		g.enqueue(func() { <-done }) //nolint:errcheck // the caller has got errDiskHangs
		return errDiskHangs
	}
}

// enqueue runs f after the overdue writes. Their number grows only with the statuses of tasks, which back off meanwhile.
func (g *stallGuard) enqueue(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	previous, done := g.overdue, make(chan struct{})
	g.overdue = done
	go func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		f()
	}()
}
