// Package readahead reads a stream on a goroutine of its own, so that the work that produces the stream, such as
// decompression, overlaps with the work that consumes it.
//
// A Reader belongs to one goroutine. Its source belongs to the Reader until Close returns; the caller closes it.
package readahead

import (
	"io"
	"io/fs"
)

// blockSize and blocks bound what is read ahead. When all blocks are full, the source is not read.
const blockSize, blocks = 512 << 10, 8

// Reader returns the bytes and the error of its source.
type Reader struct {
	full    chan []byte // closed when the source is no longer read
	empty   chan []byte
	stop    chan struct{}
	err     error  // why the source is no longer read; set before full is closed
	current []byte // the block that is being consumed, up to offset
	offset  int
}

// New starts reading from source. The caller must call Close, once.
func New(source io.Reader) *Reader {
	r := &Reader{full: make(chan []byte, blocks), empty: make(chan []byte, blocks), stop: make(chan struct{})}
	for range blocks {
		r.empty <- nil // allocated on first use, since most streams are short
	}
	go func() {
		defer close(r.full)
		for r.err == nil {
			select {
			case block := <-r.empty:
				r.err = r.fill(source, block)
			case <-r.stop:
				r.err = fs.ErrClosed
			}
		}
	}()
	return r
}

// fill reads one block.
func (r *Reader) fill(source io.Reader, block []byte) error {
	if block == nil {
		block = make([]byte, blockSize)
	}
	size, err := Filling(source).Read(block[:blockSize])
	r.full <- block[:size]
	return err
}

// Read implements [io.Reader].
func (r *Reader) Read(p []byte) (int, error) {
	for r.offset == len(r.current) {
		if r.current != nil {
			r.empty <- r.current
		}
		var ok bool
		r.offset = 0
		r.current, ok = <-r.full
		if !ok {
			return 0, r.err
		}
	}
	n := copy(p, r.current[r.offset:])
	r.offset += n
	return n, nil
}

// Close waits until the source is no longer read. It returns nil.
func (r *Reader) Close() error {
	close(r.stop)
	for range r.full { // only waits
	}
	return nil
}
