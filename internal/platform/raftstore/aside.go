package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// asideDir is the subdirectory that holds the Log most recently set aside.
const asideDir = "lost"

// Aside returns where SetAside puts the Log in dir.
func Aside(dir string) string { return filepath.Join(dir, asideDir) }

// Missing reports whether dir has a WAL directory whose files are gone.
func Missing(dir string) bool { return present(filepath.Join(dir, walDir)) && !Exists(dir) }

func present(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// SetAside moves the Log in dir, or what remains of it, to Aside(dir), replacing any older Log there. The Log must
// not be open. Calling SetAside again after a crash completes the move.
func SetAside(dir string) error {
	here, older := false, false
	for _, name := range []string{snapDir, walDir} {
		if !present(filepath.Join(dir, name)) {
			continue
		}
		here = true
		// If a directory exists in both places, the one set aside belongs to an older Log.
		older = older || present(filepath.Join(Aside(dir), name))
	}
	if !here {
		return nil
	}
	if older {
		if err := os.RemoveAll(Aside(dir)); err != nil {
			return fmt.Errorf("set raft log aside: %w", err)
		}
	}
	if err := os.MkdirAll(Aside(dir), 0o700); err != nil {
		return fmt.Errorf("set raft log aside: %w", err)
	}
	return move(dir, Aside(dir))
}

// TakeBack restores the Log that was set aside. dir must not contain a Log.
func TakeBack(dir string) error { return move(Aside(dir), dir) }

// move moves a Log. The WAL directory, which marks a Log as existing, is moved last.
func move(from, to string) error {
	for _, name := range []string{snapDir, walDir} {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move raft log: %w", err)
		}
	}
	return errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(from))
}
