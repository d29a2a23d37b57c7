package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// What may pass is not taken for damage, which would cost a manager its seat.
func TestNotDamaged(t *testing.T) {
	dir := t.TempDir()
	l, err := Create(dir, nil, key(), quiet())
	if err != nil {
		t.Fatal(err)
	}
	appendLog(t, l, 1, 5)
	if _, _, err := Load(dir, quiet(), key()); !errors.Is(err, fileutil.ErrLocked) || errors.Is(err, ErrDamaged) {
		t.Errorf("open in another process: %v", err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, snapDir, "0000000000000001-0000000000000004.snap")
	if err := os.Symlink(path, path); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Load(dir, quiet(), key()); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("a snapshot that cannot be opened: %v", err)
	}
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("it was put aside: %v", err)
	}
}
