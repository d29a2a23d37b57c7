// Package audit keeps the audit log of one daemon's APIs: the caller and outcome of every write and every
// refused call, with a summary that has no secrets.
//
// The log is a directory of text files with one record per line. Each record contains the hash of the previous
// one, so modifying or removing a record breaks the chain. Files are rotated to bound the log's size. One
// goroutine, Run, owns the files; others submit records and block until they are written. Changes that the swarm
// makes on its own and calls to other daemons are not recorded.
package audit

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
)

const (
	// fileLimit is the size at which a file is rotated; filesKept files are retained.
	fileLimit = 8 << 20
	filesKept = 8
	// syncEvery is the longest a record waits to be synced to disk.
	syncEvery = time.Second
	// queueLimit bounds the queue of records; callers block when it is full.
	queueLimit = 256
	// Refused calls are rate limited, because an unauthorized client could otherwise flood the log and rotate out
	// important records. Calls over the limit are only counted.
	refusalsPerSecond = 20
	refusalBurst      = 200
)

// Config configures a Log. All fields but Registerer are required.
type Config struct {
	Dir        string
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Log is an open log. Records are accepted while Run runs.
type Log struct {
	cfg     Config
	queue   chan entry
	done    chan struct{} // closed when Run has ended
	records *prometheus.CounterVec
	lost    prometheus.Counter
	w       writer // owned by Run
	// appended wakes Forward, which begins after the record forwarded.
	appended  chan struct{}
	forwarded uint64
}

type entry struct {
	record  Record
	written chan struct{}
}

// writer is the state of Run.
type writer struct {
	file    *os.File // nil before the first record and after a failure to make a file
	size    int64
	limit   int64
	head    Head
	skipped uint64
	refused *rate.Limiter // limits the refused calls that are recorded
	dirty   bool
	failing bool
}

// Open opens the log in cfg.Dir and finds its last record. It creates the directory if needed.
func Open(cfg Config) (*Log, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open audit log: %w", err)
	}
	l := &Log{
		cfg: cfg, queue: make(chan entry, queueLimit), done: make(chan struct{}), appended: make(chan struct{}, 1),
		records: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skep_audit_records_total", Help: "Calls that were written to the audit log, by outcome.",
		}, []string{"outcome"}),
		lost: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skep_audit_lost_total",
			Help: "Calls counted but not written to the audit log: refused ones beyond the recorded rate, and those that could not be written.",
		}),
		w: writer{limit: fileLimit, refused: rate.NewLimiter(refusalsPerSecond, refusalBurst)},
	}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(l.records, l.lost)
	}
	if err := l.resume(); err != nil {
		return nil, fmt.Errorf("open audit log: %w", err)
	}
	l.forwarded = l.readPosition()
	return l, nil
}

// Head returns the position of the last record. It must not be called concurrently with Run.
func (l *Log) Head() Head { return l.w.head }

// Dir is the log's directory.
func (l *Log) Dir() string { return l.cfg.Dir }

// resume finds the last record. It truncates a partial line left by a crash. Complete but invalid lines are
// kept for Verify to report, and the log continues in a new file.
func (l *Log) resume() error {
	files, err := list(l.cfg.Dir)
	if err != nil {
		return err
	}
	for i, path := range slices.Backward(files) {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		whole := data[:bytes.LastIndexByte(data, '\n')+1]
		clean, found := true, false
		for text := range bytes.Lines(whole) {
			_, head, err := parse(bytes.TrimSuffix(text, []byte("\n")))
			if err != nil {
				clean = false
				continue
			}
			l.w.head, found = head, true
		}
		switch {
		case !found && len(whole) == 0: // a crash before its first record
			if err := os.Remove(path); err != nil {
				return err
			}
			files = files[:i]
			continue
		case !found:
			if err := os.Rename(path, path+".unreadable"); err != nil {
				return err
			}
			l.cfg.Log.Error("a file of the audit log is unreadable and was set aside", slog.String("path", path))
			continue
		case !clean || i != len(files)-1:
			l.cfg.Log.Error("the audit log was changed: see `skep audit verify`", slog.String("path", path))
			return nil
		}
		file, err := os.OpenFile(path, os.O_RDWR, 0o600)
		if err == nil {
			err = file.Truncate(int64(len(whole)))
		}
		if err != nil {
			return err
		}
		l.w.file, l.w.size = file, int64(len(whole))
		return nil
	}
	return nil
}

// list returns the files of a log, oldest first.
func list(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "audit-*.log"))
	slices.Sort(files) // numbers have leading zeros
	return files, err
}

func fileOf(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("audit-%020d.log", first))
}

// Add writes a record and returns when it is in the log, or counted as lost. Seq, Prev and
// Skipped are filled in, Time if it is zero. After Run has ended nothing is recorded.
func (l *Log) Add(r Record) {
	if r.Time.IsZero() {
		r.Time = time.Now().UTC()
	}
	e := entry{record: r.bounded(), written: make(chan struct{})}
	select {
	case l.queue <- e:
	case <-l.done:
		return
	}
	select {
	case <-e.written:
	case <-l.done:
	}
}

// Run writes records until ctx is done, then drains the queue.
func (l *Log) Run(ctx context.Context) error {
	defer close(l.done)
	var syncNow <-chan time.Time // set while something is not synced
	for {
		select {
		case e := <-l.queue:
			l.write(e)
			if l.w.dirty && syncNow == nil {
				syncNow = time.After(syncEvery)
			}
		case <-syncNow:
			syncNow = nil
			l.sync()
		case <-ctx.Done():
			for {
				select {
				case e := <-l.queue:
					l.write(e)
					continue
				default:
				}
				l.sync()
				return l.w.close()
			}
		}
	}
}

func (w *writer) close() error {
	if w.file == nil {
		return nil
	}
	err := w.file.Close()
	w.file = nil
	return err
}

func (l *Log) sync() {
	if l.w.dirty && l.w.file != nil {
		l.w.dirty = false
		l.failed(l.w.file.Sync())
	}
}

// failed logs only the first of consecutive failures.
func (l *Log) failed(err error) {
	if err != nil && !l.w.failing {
		l.cfg.Log.Error("cannot write to the audit log", slog.Any("error", err))
	}
	l.w.failing = err != nil
}

// write appends one record, or counts it.
func (l *Log) write(e entry) {
	defer close(e.written)
	if e.record.Outcome == Refused && !l.w.refused.AllowN(e.record.Time, 1) {
		l.skip()
		return
	}
	r := e.record
	r.Seq, r.Prev, r.Skipped = l.w.head.Seq+1, hex.EncodeToString(l.w.head.Hash[:]), l.w.skipped
	text, head, err := line(r)
	if err == nil {
		err = l.append(r.Seq, text)
	}
	l.failed(err)
	if err != nil {
		l.skip()
		return
	}
	l.w.head, l.w.skipped, l.w.dirty = head, 0, true
	l.records.WithLabelValues(r.Outcome).Inc()
	select {
	case l.appended <- struct{}{}:
	default:
	}
}

func (l *Log) skip() {
	l.w.skipped++
	l.lost.Inc()
}

// append writes a line after the last good one, rotating the file if it is full.
func (l *Log) append(seq uint64, text []byte) error {
	w := &l.w
	if w.file != nil && w.size+int64(len(text)) > w.limit {
		l.sync()
		if err := w.close(); err != nil {
			return err
		}
		l.cfg.Log.Info("audit log continues in a new file", slog.Uint64("seq", w.head.Seq),
			slog.String("hash", hex.EncodeToString(w.head.Hash[:])))
	}
	if w.file == nil {
		file, err := os.OpenFile(fileOf(l.cfg.Dir, seq), os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		w.file, w.size = file, 0
		if err := l.prune(); err != nil {
			return err
		}
	}
	n, err := w.file.WriteAt(text, w.size)
	if err != nil {
		return err
	}
	w.size += int64(n)
	return nil
}

// prune removes the oldest files.
func (l *Log) prune() error {
	files, err := list(l.cfg.Dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, path := range files[:max(0, len(files)-filesKept)] {
		errs = append(errs, os.Remove(path))
	}
	return errors.Join(errs...)
}

// String formats the head as SEQ:HASH.
func (h Head) String() string { return fmt.Sprintf("%d:%x", h.Seq, h.Hash) }

// ParseHead parses the output of Head.String.
func ParseHead(text string) (Head, error) {
	var h Head
	seq, hash, ok := strings.Cut(text, ":")
	n, err := strconv.ParseUint(seq, 10, 64)
	if !ok || err != nil {
		return Head{}, fmt.Errorf("%q is not SEQ:HASH", text)
	}
	h.Seq = n
	raw, err := hex.DecodeString(hash)
	if err != nil || len(raw) != len(h.Hash) {
		return Head{}, fmt.Errorf("%q is not SEQ:HASH", text)
	}
	copy(h.Hash[:], raw)
	return h, nil
}
