package volumes

import (
	"context"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/worker/treecopy"
)

const (
	// copyIdleTime is how long a local copy keeps its index in memory. A later round must read both directories again.
	copyIdleTime = time.Hour
	// copyReserve is the space that a local copy leaves free, because the applications on that disk are still running.
	copyReserve = 64 << 20
)

// localCopies holds the copies between directories of this host that may get another round. The zero value is ready for
// use. Callers must not use one target directory concurrently.
type localCopies struct {
	mu   sync.Mutex
	idle map[string]*idleCopy // by target directory
}

type idleCopy struct {
	*treecopy.Local

	from   string
	expiry *time.Timer
}

// take removes an idle copy from the list and returns it, or nil.
func (l *localCopies) take(to string) *idleCopy {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.idle[to]
	if c != nil {
		c.expiry.Stop()
		delete(l.idle, to)
	}
	return c
}

// round makes one directory a copy of another.
func (l *localCopies) round(ctx context.Context, from, to string) error {
	c := l.take(to)
	if c != nil && c.from != from {
		c.Close()
		c = nil
	}
	if c == nil {
		c = &idleCopy{Local: treecopy.NewLocal(from, to, copyReserve), from: from}
	}
	if err := c.Round(ctx); err != nil {
		c.Close()
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.idle == nil {
		l.idle = map[string]*idleCopy{}
	}
	l.idle[to], c.expiry = c, time.AfterFunc(copyIdleTime, func() { l.end(to) })
	return nil
}

// end ends the copy into a directory, which may then be moved or deleted.
func (l *localCopies) end(to string) {
	if c := l.take(to); c != nil {
		c.Close()
	}
}
