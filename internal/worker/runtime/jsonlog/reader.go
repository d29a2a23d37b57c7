package jsonlog

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// poll is how often a following reader checks for new data. Polling avoids a file watch, which could overflow.
const poll = 50 * time.Millisecond

// maxEncoded bounds one encoded line: every byte may take six characters.
const maxEncoded = 6*MaxLine + MaxAttrs + 256

// A Place is a read position in a log. The zero value is the beginning.
type Place struct {
	// File identifies the file. It is derived from the first line, so compression does not change it.
	File string
	// Offset is the bytes of the file that were read, as they are without compression.
	Offset int64
}

// Options selects what Read returns.
type Options struct {
	// Tail is the number of last entries to begin with; negative means all.
	Tail         int
	Since, Until time.Time
	// Follow is closed when nothing more will be written; nil means not to follow.
	Follow <-chan struct{}
}

// Resume is like Read, but resumes at from and follows the log until end is closed. It passes each entry
// together with the position after it. It calls gap if unread entries have been lost.
func Resume(ctx context.Context, path string, from Place, end <-chan struct{}, each func(Entry, Place) error, gap func()) error {
	r := &reader{ctx: ctx, path: path, opts: Options{Tail: -1, Follow: end}, slow: true}
	r.each = func(e Entry) error { return each(e, r.place) }
	r.gap, r.place = gap, from
	return r.read()
}

// Read calls each with the entries of the log at path, oldest first, across rotated
// files. With Follow it goes on until that closes and everything was read, or ctx ends.
// Lines that cannot be read, such as the one a power cut left half written, are skipped.
func Read(ctx context.Context, path string, opts Options, each func(Entry) error) error {
	r := &reader{ctx: ctx, path: path, opts: opts, each: each}
	return r.read()
}

// ReadFrom is like Read for callers that may resume later. It passes each entry together with the position
// after it. If from is not zero, it reads everything after from and ignores Tail.
func ReadFrom(ctx context.Context, path string, from Place, opts Options, each func(Entry, Place) error) error {
	if from != (Place{}) {
		opts.Tail = -1
	}
	r := &reader{ctx: ctx, path: path, opts: opts, gap: func() {}, place: from}
	r.each = func(e Entry) error { return each(e, r.place) }
	return r.read()
}

type reader struct {
	ctx  context.Context //nolint:containedctx // lives for one call
	path string
	opts Options
	each func(Entry) error
	// left is the number of lines of the tail that are still to be read, or negative for no limit. What is written after they
	// were counted is not part of it.
	left int

	// For Resume: place is the position after the current entry, and gap is called when entries were lost.
	slow  bool // poll less often, down to once a second, while the log is idle
	place Place
	gap   func()
}

// resume drops the files that were read before, and returns how much was read of the first that is left.
func (r *reader) resume(files []part) ([]part, int64) {
	if r.place.File == "" {
		return files, 0
	}
	for i, f := range files {
		if f.id() == r.place.File {
			closeAll(files[:i])
			return files[i:], r.place.Offset
		}
	}
	r.gap()
	return files, 0
}

func (r *reader) read() error {
	files, err := r.open()
	if err != nil {
		return err
	}
	defer func() { closeAll(files) }()
	files, offset := r.resume(files)
	skip := 0
	r.left = -1
	if r.opts.Tail >= 0 {
		count, err := countLines(files)
		if err != nil {
			return err
		}
		skip = max(0, count-r.opts.Tail)
		if r.opts.Follow == nil {
			r.left = count - skip
		}
	}
	var last *tailFile
	for i, f := range files {
		t, err := newTail(f)
		if err != nil {
			return err
		}
		if i == 0 && offset > 0 {
			t.offset, err = io.CopyN(io.Discard, t.buf, offset)
			if err != nil && !errors.Is(err, io.EOF) { // a power cut may have taken the end
				return fmt.Errorf("read log: %w", err)
			}
		}
		if err := r.drain(t, &skip); err != nil {
			return err
		}
		if i == len(files)-1 {
			last = t
		}
	}
	if r.opts.Follow == nil {
		return nil
	}
	return r.follow(last, func(f part) { files = append(files, f) })
}

// settleTime is how long a step of a rotation may take; if nothing changes for longer, gaps are what a crash left.
const settleTime = time.Second

// open opens every file of the log, oldest first. During a rotation, names are missing or refer
// to different files; in that case it reopens everything.
func (r *reader) open() ([]part, error) {
	var before []os.FileInfo
	var changed time.Time
	for ; ; time.Sleep(time.Millisecond) {
		files, seen, settled, err := r.openOnce()
		if err != nil || settled {
			return files, err
		}
		if !slices.EqualFunc(before, seen, os.SameFile) || changed.IsZero() {
			before, changed = seen, time.Now()
		}
		if time.Since(changed) > settleTime {
			return files, nil
		}
		closeAll(files)
		if err := r.ctx.Err(); err != nil {
			return nil, err
		}
	}
}

func closeAll(files []part) {
	for _, f := range files {
		_ = f.Close() // only read from
	}
}

// openOnce reports what it opened, and whether that is the whole log as it was at one moment.
func (r *reader) openOnce() (files []part, seen []os.FileInfo, settled bool, err error) {
	numbers, err := r.numbers()
	if err != nil {
		return nil, nil, false, err
	}
	settled = true
	for _, n := range numbers {
		f, err := openPart(r.path, n)
		if errors.Is(err, fs.ErrNotExist) {
			settled = false
			continue
		}
		if err == nil {
			var info os.FileInfo
			info, err = f.Stat()
			if err == nil && slices.ContainsFunc(seen, func(s os.FileInfo) bool { return os.SameFile(s, info) }) {
				settled = false
				_ = f.Close() // only read from
				continue
			}
			seen = append(seen, info)
			files = append(files, f)
		}
		if err != nil {
			closeAll(files)
			return nil, nil, false, fmt.Errorf("open log: %w", err)
		}
	}
	for i, n := range numbers {
		if n != len(numbers)-1-i || !settled {
			return files, seen, false, nil
		}
		name := numbered(r.path, n)
		if files[i].zipped {
			name = zipped(r.path, n)
		}
		if now, err := os.Stat(name); err != nil || !os.SameFile(now, seen[i]) {
			return files, seen, false, nil //nolint:nilerr // renamed meanwhile
		}
	}
	return files, seen, true, nil
}

// numbers lists the numbers of the log's files, the oldest file's first.
func (r *reader) numbers() ([]int, error) {
	entries, err := os.ReadDir(filepath.Dir(r.path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list log files: %w", err)
	}
	var out []int
	for _, e := range entries {
		rest, ok := strings.CutPrefix(e.Name(), filepath.Base(r.path))
		if ok && rest == "" {
			out = append(out, 0)
			continue
		}
		text, dotted := strings.CutPrefix(strings.TrimSuffix(rest, ".gz"), ".")
		if n, err := strconv.Atoi(text); ok && dotted && err == nil && n > 0 && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	slices.SortFunc(out, func(a, b int) int { return b - a })
	return out, nil
}

// countLines returns how many whole lines some files have.
func countLines(files []part) (int, error) {
	n := 0
	chunk := make([]byte, 64<<10)
	for _, f := range files {
		text, err := f.text()
		if err != nil {
			return 0, err
		}
		for {
			k, err := text.Read(chunk)
			n += bytes.Count(chunk[:k], []byte{'\n'})
			if err == io.EOF {
				break
			}
			if err != nil {
				return 0, fmt.Errorf("read log: %w", err)
			}
		}
	}
	return n, nil
}

// tailFile is one file being read; partial keeps a line whose end is not there yet.
type tailFile struct {
	part
	buf     *bufio.Reader
	partial []byte
	offset  int64  // bytes read, without compression
	name    string // what id returns, once it is asked for
}

func newTail(f part) (*tailFile, error) {
	text, err := f.text()
	if err != nil {
		return nil, err
	}
	return &tailFile{part: f, buf: bufio.NewReaderSize(text, 64<<10)}, nil
}

// id identifies a file within its log, even after compression. It is empty as long as
// the file has no line.
func (p part) id() string {
	text, err := p.text()
	if err != nil {
		return ""
	}
	line, err := bufio.NewReaderSize(io.LimitReader(text, maxEncoded), 4<<10).ReadBytes('\n')
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(line)
	return hex.EncodeToString(sum[:8])
}

// drain reads to the end of what is there now, or of the tail.
func (r *reader) drain(t *tailFile, skip *int) error {
	for r.left != 0 {
		if err := r.ctx.Err(); err != nil {
			return err
		}
		line, err := t.buf.ReadSlice('\n')
		t.offset += int64(len(line))
		switch {
		case errors.Is(err, bufio.ErrBufferFull), err == io.EOF:
			if len(t.partial)+len(line) <= maxEncoded {
				t.partial = append(t.partial, line...)
			}
			if err == io.EOF {
				return nil
			}
			continue
		case err != nil:
			return fmt.Errorf("read log: %w", err)
		}
		if len(t.partial) > 0 {
			line = append(t.partial, line...)
			t.partial = nil
		}
		if *skip > 0 {
			*skip--
			continue
		}
		if r.left > 0 {
			r.left--
		}
		if r.gap != nil {
			if t.name == "" {
				t.name = t.id()
			}
			r.place = Place{File: t.name, Offset: t.offset}
		}
		if err := r.line(line); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) line(line []byte) error {
	e, err := Parse(line)
	if err != nil {
		return nil //nolint:nilerr // documented: unreadable lines are skipped
	}
	if e.Time.Before(r.opts.Since) {
		return nil
	}
	if !r.opts.Until.IsZero() && e.Time.After(r.opts.Until) {
		return nil // later lines may be older if the clock was set back
	}
	return r.each(e)
}

func (r *reader) follow(t *tailFile, opened func(part)) error {
	skip := 0
	wait := poll
	tick := time.NewTimer(wait)
	defer tick.Stop()
	for ended := false; ; {
		for t == nil || r.rotated(t) {
			next, err := r.next(t)
			if err != nil {
				return err
			}
			if next.File == nil {
				break
			}
			opened(next)
			if t != nil { // what was written before the rotation
				if err := r.drain(t, &skip); err != nil {
					return err
				}
			}
			t, err = newTail(next)
			if err != nil {
				return err
			}
			wait = poll
		}
		if t != nil {
			before := t.offset
			if err := r.drain(t, &skip); err != nil {
				return err
			}
			if t.offset != before || !r.slow {
				wait = poll
			} else {
				wait = min(wait+wait/4, time.Second)
			}
		}
		if ended && (t == nil || !r.rotated(t)) {
			return nil
		}
		tick.Reset(wait)
		select {
		case <-tick.C:
			if !r.opts.Until.IsZero() && time.Now().After(r.opts.Until) {
				return nil
			}
		case <-r.opts.Follow:
			ended = true
		case <-r.ctx.Done():
			return r.ctx.Err()
		}
	}
}

// rotated reports whether path is another file by now.
func (r *reader) rotated(t *tailFile) bool {
	_, err := os.Stat(r.path)
	return err == nil && !t.is(r.path, 0) // else in the middle of a rotation, or removed
}

// next opens the file that follows t, the oldest if t was dropped since. It returns
// none when there is none yet.
func (r *reader) next(t *tailFile) (part, error) {
	for t != nil {
		n, err := r.number(t)
		if err != nil {
			return part{}, err
		}
		if n < 0 {
			if r.gap != nil {
				r.gap()
			}
			break
		}
		if n == 0 {
			return part{}, nil
		}
		// A rotation moves older files first: as long as t keeps its number, the one
		// below belongs to its successor.
		f, err := openPart(r.path, n-1)
		if !t.is(r.path, n) {
			if err == nil {
				_ = f.Close() // opened during a rotation, so possibly the wrong file
			}
			continue
		}
		if errors.Is(err, fs.ErrNotExist) { // in the middle of a rotation
			return part{}, nil
		}
		if err != nil {
			return part{}, fmt.Errorf("open log: %w", err)
		}
		return f, nil
	}
	files, err := r.open()
	if err != nil || len(files) == 0 {
		return part{}, err
	}
	closeAll(files[1:])
	return files[0], nil
}

// number finds the number that t has now, -1 if it was dropped. Numbers only grow, so
// looking upward cannot miss it.
func (r *reader) number(t *tailFile) (int, error) {
	numbers, err := r.numbers()
	if err != nil || len(numbers) == 0 {
		return -1, err
	}
	for n := range numbers[0] + 2 {
		if t.is(r.path, n) {
			return n, nil
		}
	}
	return -1, nil
}

// is reports whether t is the log's file with number n, or has become it by compression.
func (t *tailFile) is(path string, n int) bool {
	have, err := t.Stat()
	if err != nil {
		return false
	}
	if now, err := os.Stat(numbered(path, n)); err == nil || n == 0 {
		return err == nil && os.SameFile(now, have)
	}
	now, err := os.Stat(zipped(path, n))
	if err != nil || t.zipped {
		return err == nil && os.SameFile(now, have)
	}
	f, err := openPart(path, n)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // read-only
	id := t.id()
	return id != "" && id == f.id()
}
