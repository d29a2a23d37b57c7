package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"
)

// smallDisk mounts a file system of a few segments.
func smallDisk(t *testing.T) string {
	t.Helper()
	old := wal.SegmentSizeBytes
	wal.SegmentSizeBytes = 1 << 20
	dir := t.TempDir()
	t.Cleanup(func() { wal.SegmentSizeBytes = old })
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=24m"); err != nil {
		t.Skipf("cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// fill takes all the space that is left and returns the file that has it.
func fill(t *testing.T, dir string) string {
	t.Helper()
	path := filepath.Join(dir, "fill")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = f.Write(make([]byte, 4096))
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return path
}

// The disk runs full under a log: it ends with an error that says so, goes on after it was loaded
// again with what it held in reserve, and holds a reserve again when there is room.
func TestFullDisk(t *testing.T) {
	dir := smallDisk(t)
	l, err := Create(dir, []byte("about me"), key(), quiet())
	if err != nil {
		t.Fatal(err)
	}
	next := uint64(1)
	more := func() error {
		err := l.Save(hardState(next), []*raftpb.Entry{entry(next, strings.Repeat("x", 20_000))})
		if err == nil {
			next++
		}
		return err
	}
	l.reserve.looked.Store(0)
	if err := more(); err != nil || !l.reserve.held.Load() {
		t.Fatalf("no reserve is held: %v", err)
	}
	filler := fill(t, dir)
	for err = more(); err == nil; err = more() {
	}
	if !errors.Is(err, syscall.ENOSPC) || l.reserve.held.Load() {
		t.Fatalf("a full disk: %v", err)
	}
	_ = l.Close()
	l, loaded := load(t, dir, key())
	if got := uint64(len(loaded.Entries)); got < next-1 {
		t.Errorf("%d entries are left of %d", got, next-1)
	}
	next = uint64(len(loaded.Entries)) + 1
	for range 20 {
		if err := more(); err != nil {
			t.Fatalf("with what was held in reserve: %v", err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	l, _ = load(t, dir, key())
	l.reserve.looked.Store(0)
	if err := more(); err != nil || !l.reserve.held.Load() {
		t.Errorf("with room again there is no reserve: %v", err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
