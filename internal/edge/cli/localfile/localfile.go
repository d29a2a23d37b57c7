// Package localfile writes the files that commands produce, such as backups and keys. It replaces regular files
// atomically, writes to devices and pipes without replacing them, and keeps no state.
package localfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// Write writes to path, following symbolic links, and returns the size of the content. A regular file is replaced
// atomically and durably; with fresh it must not exist yet. Devices, pipes and this process's own descriptors
// (/dev/stdout) are written to, never replaced. Directories, sockets and disks are rejected.
func Write(path string, perm os.FileMode, fresh bool, content io.Reader) (int64, error) {
	target, err := resolveLinks(path)
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", path, err)
	}
	if fd, own := ownDescriptor(target); own {
		// Reopening the path would write at the start of a file that `>>` appends to.
		fd, err = duplicate(fd)
		if err != nil {
			return 0, fmt.Errorf("write %s: %w", path, err)
		}
		return writeStream(os.NewFile(uintptr(fd), path), content)
	}
	info, err := os.Stat(target)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return writeRegular(target, perm, fresh, content)
	case err != nil:
		return 0, fmt.Errorf("write %s: %w", path, err)
	case info.IsDir():
		return 0, fmt.Errorf("write %s: it is a directory: name a file", path)
	case info.Mode()&fs.ModeSocket != 0:
		return 0, fmt.Errorf("write %s: it is a socket: name a file", path)
	case info.Mode()&fs.ModeDevice != 0 && info.Mode()&fs.ModeCharDevice == 0:
		return 0, fmt.Errorf("write %s: it is a disk, whose content would be lost: name a file", path)
	case info.Mode().IsRegular() && fresh:
		return 0, fmt.Errorf("write %s: the file exists: name another, or remove it first", path)
	case info.Mode().IsRegular():
		return writeRegular(target, perm, fresh, content)
	}
	f, err := os.OpenFile(target, os.O_WRONLY, 0)
	if err != nil {
		return 0, fmt.Errorf("write: %w", err)
	}
	return writeStream(f, content)
}

// resolveLinks returns the path at the end of a chain of symbolic links. The last one need not exist.
func resolveLinks(path string) (string, error) {
	const most = 40 // as many as the kernel follows
	for range most {
		dir, err := filepath.EvalSymlinks(filepath.Dir(path))
		if err != nil {
			return "", err
		}
		path = filepath.Join(dir, filepath.Base(path))
		if _, own := ownDescriptor(path); own {
			return path, nil
		}
		next, err := os.Readlink(path)
		if err != nil {
			return path, nil //nolint:nilerr // it is no link, or does not exist
		}
		if !filepath.IsAbs(next) {
			next = filepath.Join(dir, next)
		}
		path = next
	}
	return "", syscall.ELOOP
}

// ownDescriptor returns the number of the open file of this process that a path in /proc names.
func ownDescriptor(path string) (int, bool) {
	if filepath.Dir(path) != fmt.Sprintf("/proc/%d/fd", os.Getpid()) {
		return 0, false
	}
	fd, err := strconv.Atoi(filepath.Base(path))
	return fd, err == nil
}

// IsStdout reports whether a flag for a file means standard output.
func IsStdout(path string) bool {
	if path == "" || path == "-" {
		return true
	}
	target, err := resolveLinks(path)
	fd, own := ownDescriptor(target)
	return err == nil && own && fd == 1
}

// writeStream writes to a non-regular file, which cannot always be synced.
func writeStream(f *os.File, content io.Reader) (int64, error) {
	size, err := io.Copy(f, content)
	err = errors.Join(err, f.Close())
	if err != nil {
		return size, fmt.Errorf("write %s: %w", f.Name(), err)
	}
	return size, nil
}

// writeRegular creates or replaces a regular file.
func writeRegular(path string, perm os.FileMode, fresh bool, content io.Reader) (size int64, err error) {
	var f *os.File
	if fresh {
		f, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, perm)
	} else {
		f, err = os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	}
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", path, err)
	}
	size, err = io.Copy(f, content)
	if err == nil {
		err = errors.Join(f.Chmod(perm), f.Sync())
	}
	err = errors.Join(err, f.Close())
	if err == nil && !fresh {
		err = atomicfile.Replace(f.Name(), path)
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return size, nil
}

// Exists reports whether a file exists.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
