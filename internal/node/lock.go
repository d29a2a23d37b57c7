package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
)

// Lock gives this process exclusive use of a data root and an exec root until release is called, and creates the
// directories if they are missing. It must be called before anything opens them: a second daemon would mistake the
// first one's containers for leftovers.
func Lock(dataRoot, execRoot string) (release func(), err error) {
	data, err := lockDir(dataRoot, "data-root")
	if err != nil {
		return nil, err
	}
	if same(dataRoot, execRoot) {
		return data, nil
	}
	exec, err := lockDir(execRoot, "exec-root")
	if err != nil {
		data()
		return nil, err
	}
	return func() { exec(); data() }, nil
}

func lockDir(dir, flag string) (release func(), err error) {
	path := filepath.Join(dir, "daemon.lock")
	for {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, fmt.Errorf("start daemon: %w", err)
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, fmt.Errorf("lock --%s: %w", flag, err)
		}
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil && isAt(f, path) {
			return func() { _ = f.Close() }, nil
		}
		_ = f.Close()
		switch {
		case err == nil: // `skep down` deleted the file that was opened
		case errors.Is(err, unix.EWOULDBLOCK):
			return nil, model.Errorf(model.Conflict, "another daemon runs in %s; give this one a directory of its own with --%s", dir, flag)
		default:
			return nil, fmt.Errorf("lock --%s %s: %w", flag, dir, err)
		}
	}
}

// isAt reports whether an open file is the one at path.
func isAt(f *os.File, path string) bool {
	a, errA := f.Stat()
	b, errB := os.Stat(path)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

func same(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	if errors.Is(errX, fs.ErrNotExist) || errors.Is(errY, fs.ErrNotExist) {
		return filepath.Clean(a) == filepath.Clean(b)
	}
	return errX == nil && errY == nil && os.SameFile(x, y)
}
