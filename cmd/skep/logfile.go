//go:build linux && !client

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
)

// maxLogFile is the maximum size of a background daemon's log. One rotated file of that size
// is kept next to it.
const maxLogFile = 32 << 20

// boundedLog writes to a log file opened for appending. When the file reaches limit bytes, it is
// copied to FILE.1 and truncated. It is not replaced, because panics are written to its
// descriptor. Only regular files are rotated.
type boundedLog struct {
	file  *os.File
	limit int64

	mu      sync.Mutex
	written int64 // bytes since the last size check
}

// Write implements [io.Writer].
func (l *boundedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.written += int64(len(line))
	if l.written > l.limit/64 { // avoids a stat for every line
		l.written = 0
		if info, err := l.file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > l.limit {
			if err := errors.Join(l.keep(), l.file.Truncate(0)); err != nil {
				_, _ = fmt.Fprintf(l.file, "the previous log file is lost: %s\n", err) // on a full disk, freeing space matters more
			}
		}
	}
	return l.file.Write(line)
}

// keep copies the file to FILE.1.
func (l *boundedLog) keep() error {
	self := "/proc/self/fd/" + strconv.Itoa(int(l.file.Fd()))
	path, err := os.Readlink(self)
	if err != nil {
		return err
	}
	from, err := os.Open(self)
	if err != nil {
		return err
	}
	defer from.Close() //nolint:errcheck // only read
	to, err := os.OpenFile(path+".1", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}
