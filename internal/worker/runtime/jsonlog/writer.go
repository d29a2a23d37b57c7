package jsonlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"sync"
)

// Defaults of a log's bounds.
const (
	DefaultMaxSize  = 10 << 20
	DefaultMaxFiles = 3
)

// Config describes one log.
type Config struct {
	Path string
	// MaxSize is the bytes after which a new file begins; zero is DefaultMaxSize,
	// negative unbounded.
	MaxSize int64
	// MaxFiles is how many files are kept, the current one included; zero is DefaultMaxFiles.
	MaxFiles int
	// Compress has every file but the current one compressed.
	Compress bool
	// Buffer is the maximum number of bytes queued for the disk, beyond which new entries are dropped;
	// zero makes writes blocking.
	Buffer int64
	// Attrs is written beside every entry.
	Attrs map[string]string
	// OnError is called with errors that occur after a write has returned; it may be nil.
	OnError func(error)
}

// Writer appends to a log.
type Writer struct {
	cfg   Config
	attrs []byte // encoded

	compressing sync.WaitGroup
	queue       *queue // nil if writes are blocking

	mu     sync.Mutex
	file   *os.File // nil when closed, or when a rotation failed
	size   int64
	buf    []byte
	closed bool
}

// Open opens a log for appending, creating it if need be.
func Open(cfg Config) (*Writer, error) {
	if cfg.MaxSize == 0 {
		cfg.MaxSize = DefaultMaxSize
	}
	if cfg.MaxFiles <= 0 {
		cfg.MaxFiles = DefaultMaxFiles
	}
	if cfg.OnError == nil {
		cfg.OnError = func(error) {}
	}
	w := &Writer{cfg: cfg, attrs: appendAttrs(nil, cfg.Attrs)}
	if err := w.open(); err != nil {
		return nil, err
	}
	if cfg.Buffer > 0 {
		w.queue = newQueue(cfg.Buffer, w.write, cfg.OnError)
	}
	return w, nil
}

func (w *Writer) open() error {
	f, err := os.OpenFile(w.cfg.Path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	info, err := f.Stat()
	if err != nil {
		_ = f.Close() // the error from Stat takes precedence
		return fmt.Errorf("open log: %w", err)
	}
	w.file, w.size = f, info.Size()
	return nil
}

// Write appends entries, those that go to one file in one write. Their attributes are the
// log's, not their own.
func (w *Writer) Write(entries ...Entry) error {
	if w.queue != nil {
		w.queue.put(entries)
		return nil
	}
	return w.write(entries...)
}

func (w *Writer) write(entries ...Entry) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.buf = w.buf[:0]
	for _, e := range entries {
		before := len(w.buf)
		w.buf = appendEntry(w.buf, e, w.attrs)
		if full := w.size+int64(len(w.buf)) > w.cfg.MaxSize; w.cfg.MaxSize < 0 || !full {
			continue
		}
		if err := w.flush(before); err != nil {
			return err
		}
		if w.size == 0 {
			continue // one entry larger than a file
		}
		if err := w.rotate(); err != nil {
			return err
		}
	}
	err := w.flush(len(w.buf))
	if cap(w.buf) > 1<<20 {
		w.buf = nil
	}
	return err
}

// flush writes the first n bytes of the buffer. Data that does not fit on the disk is lost, but
// no partial line is left for the next write to continue.
func (w *Writer) flush(n int) error {
	if n == 0 {
		return nil
	}
	if w.closed {
		return os.ErrClosed
	}
	if w.file == nil { // a rotation went wrong half-way
		if err := w.open(); err != nil {
			return err
		}
	}
	k, err := w.file.Write(w.buf[:n])
	w.buf = append(w.buf[:0], w.buf[n:]...)
	if err == nil {
		w.size += int64(k)
		return nil
	}
	if k > 0 {
		err = errors.Join(err, w.file.Truncate(w.size))
	}
	return fmt.Errorf("write log: %w", err)
}

// rotate shifts path.1 to path.2 and so on, drops the oldest file and begins a new one.
func (w *Writer) rotate() error {
	w.compressing.Wait()
	if err := w.file.Close(); err != nil {
		return fmt.Errorf("rotate log: %w", err)
	}
	w.file = nil
	if w.cfg.MaxFiles == 1 {
		if err := os.Remove(w.cfg.Path); err != nil {
			return fmt.Errorf("rotate log: %w", err)
		}
		return w.open()
	}
	for i := w.cfg.MaxFiles - 1; i > 0; i-- {
		if err := w.shift(i); err != nil {
			return fmt.Errorf("rotate log: %w", err)
		}
	}
	if w.cfg.Compress {
		w.compressing.Go(func() {
			if err := compress(w.cfg.Path); err != nil {
				w.cfg.OnError(err)
			}
		})
	}
	return w.open()
}

// shift renames file i-1 to file i, replacing it.
func (w *Writer) shift(i int) error {
	from, to := numbered(w.cfg.Path, i-1), numbered(w.cfg.Path, i)
	err := os.Rename(from, to)
	switch {
	case err == nil: // the replaced file may have been compressed
		err = os.Remove(to + ".gz")
	case errors.Is(err, fs.ErrNotExist) && i > 1:
		err = os.Rename(from+".gz", to+".gz")
		if err == nil {
			err = os.Remove(to)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func numbered(path string, i int) string {
	if i == 0 {
		return path
	}
	return path + "." + strconv.Itoa(i)
}

// Close closes the log; later writes fail. After it returns, the Writer no longer touches the log's files,
// because a restarted container gets a new Writer.
func (w *Writer) Close() error {
	if w.queue != nil {
		w.queue.close()
	}
	defer w.compressing.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	if w.file == nil {
		return nil
	}
	err := w.file.Close()
	w.file = nil
	return err
}
