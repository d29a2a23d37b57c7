package dataplane

import (
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// saveDelay is how long a write is deferred, so that containers that start together share one write.
const saveDelay = 100 * time.Millisecond

// lasting is the file with the state that must survive a reboot. It is written asynchronously, because on a slow disk
// the write takes longer than the rest of connecting a container. Meanwhile the leases are already on the memory file
// system.
type lasting struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	next    *state        // pending state; nil if there is none
	written chan struct{} // closed when all writes are done; nil while idle
	err     error         // result of the last write
}

// put schedules a write of s, which the caller must not modify afterwards.
func (l *lasting) put(s *state) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = s
	if l.written == nil {
		l.written = make(chan struct{})
		go l.write()
	}
}

func (l *lasting) write() {
	for {
		time.Sleep(saveDelay)
		l.mu.Lock()
		s := l.next
		l.next = nil
		l.mu.Unlock()
		data, err := json.Marshal(s)
		if err == nil {
			err = atomicfile.Write(l.path, data, 0o600)
		}
		if err != nil {
			l.log.Warn("containers may get other addresses and ports after a reboot", slog.Any("error", err))
		}
		l.mu.Lock()
		l.err = err
		if l.next == nil {
			close(l.written)
			l.written = nil
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
	}
}

// wait blocks until pending writes have completed or failed.
func (l *lasting) wait() error {
	l.mu.Lock()
	written := l.written
	l.mu.Unlock()
	if written != nil {
		<-written
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
