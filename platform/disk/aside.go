package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skep-dev/skep/platform/atomicfile"
)

// asideDir has, below a Log's directory, the Log that was set aside last.
const asideDir = "lost"

// Aside returns where SetAside puts the Log in dir.
func Aside(dir string) string { return filepath.Join(dir, asideDir) }

// Missing reports whether dir had a Log whose files are gone.
func Missing(dir string) bool { return present(filepath.Join(dir, walDir)) && !Exists(dir) }

func present(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// SetAside moves the Log in dir, which nobody uses, to Aside, or what is left of it. An older one
// that is there is deleted. After a crash it is called again and goes on.
func SetAside(dir string) error {
	here, older := false, false
	for _, name := range []string{snapDir, walDir} {
		if !present(filepath.Join(dir, name)) {
			continue
		}
		here = true
		// A part that is in both places is not one that this Log has moved already.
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

// TakeBack puts the Log that was set aside in its place again. There must be none there.
func TakeBack(dir string) error { return move(Aside(dir), dir) }

// move moves a Log. What says that there is one comes last.
func move(from, to string) error {
	for _, name := range []string{snapDir, walDir} {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("move raft log: %w", err)
		}
	}
	return errors.Join(atomicfile.SyncDir(to), atomicfile.SyncDir(from))
}
