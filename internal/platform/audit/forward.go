package audit

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// positionFile holds the sequence number of the last record that was forwarded.
const positionFile = "forwarded"

// A Send delivers the JSON text of a record. It retries until it succeeds or ctx ends.
type Send func(ctx context.Context, at time.Time, record []byte) error

// Forward sends each record once and in order until ctx ends, beginning after the last one that an earlier call sent.
// The files are its buffer, so a slow receiver delays no caller of Add. After a crash, the records of the last second may
// be sent again. Only one call may run at a time.
func (l *Log) Forward(ctx context.Context, send Send) {
	f := &follower{log: l, send: send, saved: l.forwarded}
	f.sent = f.saved
	for {
		more, err := f.step(ctx)
		f.save()
		var retry <-chan time.Time
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			l.cfg.Log.Warn("cannot read the audit log to forward it, trying again", slog.Any("error", err))
			retry = time.After(10 * time.Second)
		case more:
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-l.appended:
		case <-retry:
		}
	}
}

// readPosition returns the last record that was forwarded. It is at most the head: the numbers of records that a power
// loss removed are used again.
func (l *Log) readPosition() uint64 {
	text, _ := os.ReadFile(filepath.Join(l.cfg.Dir, positionFile)) // without a readable position, all records are sent
	seq, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return min(seq, l.w.head.Seq)
}

// follower is the state of Forward.
type follower struct {
	log  *Log
	send Send
	// path and offset locate the next line; path is empty before the first.
	path   string
	offset int64
	// sent is the last record that was delivered, and saved the one in positionFile since savedAt.
	sent, saved uint64
	savedAt     time.Time
}

// step sends the rest of the current file, and reports whether a later file follows.
func (f *follower) step(ctx context.Context) (more bool, err error) {
	files, err := list(f.log.cfg.Dir) // before reading: a file is complete once it has a successor
	if err != nil || len(files) == 0 {
		return false, err
	}
	if f.path == "" {
		f.path = files[0]
		for _, path := range files {
			if path <= fileOf(f.log.cfg.Dir, f.sent+1) {
				f.path = path
			}
		}
	}
	if err := f.sendFile(ctx); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	for _, path := range files {
		if path > f.path {
			f.path, f.offset = path, 0
			return true, nil
		}
	}
	return false, nil
}

func (f *follower) sendFile(ctx context.Context) error {
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read
	if _, err := file.Seek(f.offset, io.SeekStart); err != nil {
		return err
	}
	for lines := bufio.NewReader(file); ; {
		text, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return nil // a partial line is read again
		}
		if err != nil {
			return err
		}
		if err := f.sendLine(ctx, bytes.TrimSuffix(text, []byte("\n"))); err != nil {
			return err
		}
		f.offset += int64(len(text))
	}
}

func (f *follower) sendLine(ctx context.Context, text []byte) error {
	r, _, err := parse(text)
	if err != nil || r.Seq <= f.sent {
		return nil //nolint:nilerr // Verify reports damaged lines
	}
	if r.Seq > f.sent+1 && f.sent > 0 {
		f.log.cfg.Log.Error("audit records were removed before the log server received them",
			slog.Uint64("first", f.sent+1), slog.Uint64("last", r.Seq-1))
	}
	_, record, _ := bytes.Cut(text, []byte(" "))
	if err := f.send(ctx, r.Time, record); err != nil {
		return err
	}
	f.sent = r.Seq
	if time.Since(f.savedAt) >= syncEvery {
		f.save()
	}
	return nil
}

func (f *follower) save() {
	if f.saved == f.sent {
		return
	}
	f.saved, f.savedAt = f.sent, time.Now()
	text := append(strconv.AppendUint(nil, f.sent, 10), '\n')
	if err := atomicfile.WriteNoSync(filepath.Join(f.log.cfg.Dir, positionFile), text, 0o600); err != nil {
		f.log.cfg.Log.Warn("the audit log's forwarding position was not saved: records may be sent twice", slog.Any("error", err))
	}
}
