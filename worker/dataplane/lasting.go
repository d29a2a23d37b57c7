package dataplane

import (
	"encoding/json"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/platform/atomicfile"
)

// saveDelay is how long the disk may be behind: containers that start at the same time are written together.
const saveDelay = 100 * time.Millisecond

// lasting is the file with what has to outlive a reboot. It is written behind the back of containers that start, as a
// slow disk takes longer for it than all else that connects them: until it is written, memory knows as much.
type lasting struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	next    *state        // what is to be written; nil if all is
	written chan struct{} // closed when all is; nil while nothing is to be written
	err     error         // of the last time
}

// put has a state written soon, which nobody changes any more.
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

// wait returns when all has been written, or could not be.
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
