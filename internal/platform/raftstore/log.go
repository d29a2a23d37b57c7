package raftstore

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sync/errgroup"
)

// The directories of a Log.
const (
	walDir  = "wal-v3-encrypted"
	snapDir = "snap-v3-encrypted"
)

// Log is the durable state of a raft member: an encrypted write-ahead log and snapshots.
type Log struct {
	dir     string
	wal     *wal.WAL
	log     *slog.Logger
	key     atomic.Pointer[[]byte] // encrypts new records
	reserve *reserve
}

// ErrDamaged means that a Log's files are corrupt.
var ErrDamaged = errors.New("the raft log is damaged")

// Loaded is what a Log held when it was opened.
type Loaded struct {
	Metadata  []byte
	Snapshot  *raftpb.Snapshot // nil without one
	HardState *raftpb.HardState
	Entries   []*raftpb.Entry // those after Snapshot
}

// Exists reports whether dir holds a Log.
func Exists(dir string) bool { return wal.Exist(filepath.Join(dir, walDir)) }

// RemoveAll deletes the Log in dir, if any.
func RemoveAll(dir string) error {
	for _, name := range []string{walDir, walDir + ".tmp", snapDir, asideDir} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("remove raft state: %w", err)
		}
	}
	return nil
}

// Create creates a Log in dir, creating the directory if needed. Metadata is stored unencrypted.
func Create(dir string, metadata, key []byte, log *slog.Logger) (*Log, error) {
	if _, err := pad(key); err != nil {
		return nil, err
	}
	held := newReserve(dir, log)
	if err := os.MkdirAll(filepath.Join(dir, snapDir), 0o700); err != nil {
		return nil, fmt.Errorf("create raft log: %w", held.explain(err))
	}
	w, err := wal.Create(zapLogger(log), filepath.Join(dir, walDir), metadata)
	if err != nil {
		return nil, fmt.Errorf("create raft log: %w", held.explain(err))
	}
	l := &Log{dir: dir, wal: w, log: log, reserve: held}
	l.SetKey(key)
	return l, nil
}

// Load opens the Log in dir and reads the newest readable snapshot and all entries after it. A torn write at the
// end of the log, left by a crash, is truncated once. keys are tried in order; the first encrypts new records.
// Load returns ErrDecrypt if no key matches and ErrDamaged if the log is corrupt before its end.
func Load(dir string, log *slog.Logger, keys ...[]byte) (*Log, *Loaded, error) {
	if len(keys) == 0 {
		return nil, nil, fmt.Errorf("load raft log: %w", ErrDecrypt)
	}
	snap, err := newestSnapshot(dir, log, keys)
	if err != nil {
		return nil, nil, err
	}
	held := newReserve(dir, log)
	var w *wal.WAL
	var out *Loaded
	if err := held.within(func() (err error) { w, out, err = readWAL(dir, snap, log); return err }); err != nil {
		return nil, nil, err
	}
	out.Snapshot = snap
	if err := openEntries(out.Entries, keys); err != nil {
		return nil, nil, errors.Join(err, w.Close())
	}
	l := &Log{dir: dir, wal: w, log: log, reserve: held}
	l.SetKey(keys[0])
	return l, out, nil
}

func readWAL(dir string, snap *raftpb.Snapshot, log *slog.Logger) (*wal.WAL, *Loaded, error) {
	zl := zapLogger(log)
	path := filepath.Join(dir, walDir)
	at := &walpb.Snapshot{
		Index: new(snap.GetMetadata().GetIndex()),
		Term:  new(snap.GetMetadata().GetTerm()),
	}
	for repaired := false; ; repaired = true {
		w, err := wal.Open(zl, path, at)
		if err != nil {
			return nil, nil, fmt.Errorf("open raft log: %w", damaged(err))
		}
		out := new(Loaded)
		out.Metadata, out.HardState, out.Entries, err = w.ReadAll()
		if err == nil {
			return w, out, nil
		}
		if closeErr := w.Close(); closeErr != nil {
			log.Warn("close raft log", slog.Any("error", closeErr))
		}
		if repaired || !errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, nil, fmt.Errorf("read raft log %s: %w", path, damaged(err))
		}
		log.Warn("the raft log ends in an incomplete entry, which is truncated", slog.String("dir", path))
		if err := cutTornEnd(path, log); err != nil {
			return nil, nil, damaged(err)
		}
	}
}

// damaged wraps a read error in ErrDamaged unless it may be transient.
func damaged(err error) error {
	if mayPass(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// mayPass reports whether a read error may be transient rather than a sign of corruption: it is a system call
// error, or another process still has the log open.
func mayPass(err error) bool {
	_, system := errors.AsType[syscall.Errno](err)
	return system || errors.Is(err, fileutil.ErrLocked)
}

func openEntries(entries []*raftpb.Entry, keys [][]byte) error {
	for _, e := range entries {
		plain, err := Open(e.GetData(), keys...)
		if err != nil {
			return fmt.Errorf("read raft log: entry %d: %w", e.GetIndex(), err)
		}
		e.Data = plain
	}
	return nil
}

// SetKey makes key the one that later records are sealed with.
func (l *Log) SetKey(key []byte) { l.key.Store(&key) }

// Save appends entries and state, and syncs them if raft requires it. After an error the Log must be closed and
// loaded again. If the disk was full, Save releases the reserved space so that writing can continue for a while.
func (l *Log) Save(state *raftpb.HardState, entries []*raftpb.Entry) error {
	sealed, err := seal(*l.key.Load(), entries)
	if err != nil {
		return err
	}
	if err := l.wal.Save(state, sealed); err != nil {
		if errors.Is(err, syscall.ENOSPC) {
			l.reserve.give()
		}
		return fmt.Errorf("write raft log: %w", l.reserve.explain(err))
	}
	l.reserve.take()
	return nil
}

// sealShare is the minimum number of entries per encrypting goroutine.
const sealShare = 4

// seal returns the entries with their data encrypted. Large batches are spread over all CPUs, because the disk
// write waits for them.
func seal(key []byte, entries []*raftpb.Entry) ([]*raftpb.Entry, error) {
	sealed := make([]*raftpb.Entry, len(entries))
	some := func(from, to int) error {
		for i, e := range entries[from:to] {
			data, err := Seal(key, e.GetData())
			if err != nil {
				return err
			}
			sealed[from+i] = &raftpb.Entry{Type: e.Type, Term: e.Term, Index: e.Index, Data: data}
		}
		return nil
	}
	share := max(sealShare, (len(entries)+runtime.GOMAXPROCS(0)-1)/runtime.GOMAXPROCS(0))
	if len(entries) <= share {
		return sealed, some(0, len(entries))
	}
	var group errgroup.Group
	for from := 0; from < len(entries); from += share {
		group.Go(func() error { return some(from, min(from+share, len(entries))) })
	}
	return sealed, group.Wait()
}

// MarkSnapshot notes in the log that a snapshot with this metadata is about to be saved.
// It must come before SaveSnapshotFile, so that the newest file always has its mark.
func (l *Log) MarkSnapshot(meta *raftpb.SnapshotMetadata) error {
	err := l.wal.SaveSnapshot(&walpb.Snapshot{
		Index:     meta.Index,
		Term:      meta.Term,
		ConfState: meta.GetConfState(),
	})
	if err != nil {
		return fmt.Errorf("mark snapshot in raft log: %w", err)
	}
	return nil
}

// Close closes the log.
func (l *Log) Close() error {
	if err := l.wal.Close(); err != nil {
		return fmt.Errorf("close raft log: %w", err)
	}
	return nil
}
