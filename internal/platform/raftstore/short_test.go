package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// newestFile returns the file that a log in dir is written to.
func newestFile(t *testing.T, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, walDir, "*.wal"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no log: %v", err)
	}
	return files[len(files)-1]
}

// tornLog makes a log of five entries with the first sector of a sixth behind them.
func tornLog(t *testing.T, dir string) {
	t.Helper()
	l, err := Create(dir, nil, key(), quiet())
	if err != nil {
		t.Fatal(err)
	}
	appendLog(t, l, 1, 5)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(newestFile(t, dir), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	end, err := endOfRecords(f)
	if err == nil {
		_, err = f.WriteAt([]byte{0xd0, 0x07, 0, 0, 0, 0, 0, 0, 'h', 'a', 'l', 'f'}, end) // 2000 bytes are to follow
	}
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// The power fails again while a torn end is cut off.
func TestRepairCutShort(t *testing.T) {
	for name, upTo := range map[string]func(t *testing.T, dir string){
		"while the rest is copied": func(t *testing.T, dir string) {
			if err := os.WriteFile(newestFile(t, dir)+".broken", []byte("ha"), 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"after the cut": func(t *testing.T, dir string) {
			if err := cutTornEnd(filepath.Join(dir, walDir), quiet()); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			tornLog(t, dir)
			upTo(t, dir)
			l, got := load(t, dir, key())
			if len(got.Entries) != 5 {
				t.Errorf("%d entries are left of 5", len(got.Entries))
			}
			appendLog(t, l, 6, 6)
		})
	}
}

// On a full disk no log can begin, and the error says what to do. A log that is there opens: its torn
// end is cut off without a copy.
func TestFullFromTheStart(t *testing.T) {
	dir := smallDisk(t)
	filler := fill(t, dir)
	_, err := Create(dir, nil, key(), quiet())
	if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "make room") {
		t.Errorf("on a full disk: %v", err)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	tornLog(t, dir)
	fill(t, dir)
	l, got := load(t, dir, key())
	if len(got.Entries) != 5 {
		t.Errorf("%d entries are left of 5", len(got.Entries))
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
