// Package atomicfile replaces files so that readers see either the old or the new content, never a part. It keeps no
// state; of concurrent writers to one path, the last wins. The directory must exist.
package atomicfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/moby/sys/atomicwriter"
)

// Write replaces the file at path with data, and returns when the change is durable. It refuses to replace anything but a
// regular file.
func Write(path string, data []byte, mode os.FileMode) error { return WriteParts(path, mode, data) }

// WriteParts is Write for data in one or more slices.
func WriteParts(path string, mode os.FileMode, parts ...[]byte) error {
	w, err := atomicwriter.New(path, mode)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	for _, data := range parts {
		if err == nil {
			_, err = w.Write(data)
		}
	}
	err = errors.Join(err, w.Close()) // which keeps the old file after a failed write
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return SyncDir(filepath.Dir(path))
}

// WriteNoSync is Write without the wait for the disk. After a power loss the file may be old, empty or missing.
func WriteNoSync(path string, data []byte, mode os.FileMode) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = f.Write(data)
	err = errors.Join(err, f.Chmod(mode), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return nil
}

// Replace renames the file at from, which must be synced, to path, and returns when the change is durable.
func Replace(from, path string) error {
	if err := os.Rename(from, path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the creation, renaming and removal of a directory's entries durable.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" { // which cannot sync a directory
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return nil
}
