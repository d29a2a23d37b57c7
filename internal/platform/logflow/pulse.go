package logflow

import (
	"context"
	"io"
	"sync"
	"time"
)

// Pulse is a writer with keepalives, for a reader that treats a long silence as a lost connection. It is safe for
// concurrent use.
type Pulse struct {
	mu   sync.Mutex
	out  io.Writer
	last time.Time // when something was written
}

// NewPulse returns a Pulse that writes to out.
func NewPulse(out io.Writer) *Pulse { return &Pulse{out: out, last: time.Now()} }

// Write writes one message without interleaving it with others.
func (p *Pulse) Write(message []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = time.Now()
	return p.out.Write(message)
}

// Beat calls beat, which should write a keepalive message, at the given interval while the writer is idle. It
// returns when ctx is done or beat fails.
func (p *Pulse) Beat(ctx context.Context, every time.Duration, beat func() error) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		p.mu.Lock()
		quiet := time.Since(p.last) > every/2
		p.mu.Unlock()
		if quiet && beat() != nil {
			return
		}
	}
}
