package httpapi

import (
	"bufio"
	"io"
	"sync"
	"time"
)

const (
	// batchSize is how many bytes a Batch collects before a write blocks to send them.
	batchSize = 64 << 10
	// batchDelay is the longest that a Batch keeps what was written.
	batchDelay = 2 * time.Millisecond
)

// A Batch joins small writes to a stream, such as log lines, so that each does not cost a system call on both sides.
// It may be used from several goroutines. After an error, every call returns that error.
type Batch struct {
	mu    sync.Mutex
	buf   *bufio.Writer
	timer *time.Timer // nil unless a flush is pending
}

// NewBatch returns a Batch that writes to w. Call Flush after the last write; w is not used after that.
func NewBatch(w io.Writer) *Batch { return &Batch{buf: bufio.NewWriterSize(w, batchSize)} }

// Write implements [io.Writer].
func (b *Batch) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.timer == nil {
		b.timer = time.AfterFunc(batchDelay, func() { _ = b.Flush() }) // the next call returns the error
	}
	return b.buf.Write(p)
}

// Flush sends what has been written.
func (b *Batch) Flush() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.timer != nil {
		b.timer.Stop()
		b.timer = nil
	}
	return b.buf.Flush()
}
