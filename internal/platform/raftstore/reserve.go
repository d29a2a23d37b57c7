package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"golang.org/x/sys/unix"
)

const (
	reserveName = "reserve"
	// reserveAgain is the minimum interval between attempts to allocate the reserve.
	reserveAgain = time.Minute
	// The reserve is allocated only if the free space is at least reserveRoom times its size and the disk at least
	// reserveShare times its size.
	reserveRoom  = 3
	reserveShare = 20
)

// reserve is disk space that a Log preallocates and releases when the disk is full, so that it can still write one
// more WAL segment, and the snapshots that let it compact the log.
type reserve struct {
	path   string
	log    *slog.Logger
	held   atomic.Bool
	looked atomic.Int64 // time of the last attempt, in Unix nanoseconds
}

func newReserve(dir string, log *slog.Logger) *reserve {
	r := &reserve{path: filepath.Join(dir, reserveName), log: log}
	r.looked.Store(time.Now().UnixNano())
	if _, err := os.Stat(r.path); err == nil {
		r.held.Store(true)
	}
	return r
}

// take allocates the reserve if there is enough space.
func (r *reserve) take() {
	if r.held.Load() || time.Since(time.Unix(0, r.looked.Load())) < reserveAgain {
		return
	}
	r.looked.Store(time.Now().UnixNano())
	size := wal.SegmentSizeBytes
	var disk unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(r.path), &disk); err != nil ||
		int64(disk.Bavail)*disk.Bsize < reserveRoom*size || int64(disk.Blocks)*disk.Bsize < reserveShare*size {
		return
	}
	err := allocate(r.path, size)
	if errors.Is(err, syscall.EOPNOTSUPP) {
		return // the file system does not support fallocate
	}
	if err != nil {
		r.log.Warn("cannot reserve disk space for the raft log", slog.Any("error", err))
		return
	}
	r.held.Store(true)
}

// allocate makes a file that takes its whole size on the disk.
func allocate(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, size), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// give frees the reserve and reports whether there was one.
func (r *reserve) give() bool {
	r.held.Store(false)
	r.looked.Store(time.Now().UnixNano())
	err := os.Remove(r.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.log.Error("cannot release the disk space reserved for the raft log", slog.Any("error", err))
	}
	if err == nil {
		r.log.Error("the disk is full: the raft log uses its reserved space. Make room", slog.String("path", filepath.Dir(r.path)))
	}
	return err == nil
}

// within runs write and, if the disk is full, releases the reserve and retries. A disk-full error names the
// directory.
func (r *reserve) within(write func() error) error {
	err := write()
	if errors.Is(err, syscall.ENOSPC) && r.give() {
		err = write()
	}
	return r.explain(err)
}

func (r *reserve) explain(err error) error {
	if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("the disk of %s is full, make room: %w", filepath.Dir(r.path), err)
	}
	return err
}
