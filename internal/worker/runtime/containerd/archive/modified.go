package archive

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"time"

	"golang.org/x/sys/unix"
)

// maxModifiedDepth bounds the directories that ModifiedSince keeps open.
const maxModifiedDepth = 64

// ModifiedSince returns a regular file at or below a path that was modified after a time, or "". It follows no symbolic
// link below the path, and skips other mounts.
func (c *FS) ModifiedSince(ctx context.Context, name string, since time.Time) (found string, err error) {
	err = c.visit(name, false, func(p containerPath) error {
		p.follow = true
		f, err := p.open(0)
		if err != nil {
			return c.pathError(err, name)
		}
		found, err = findModified(ctx, f, name, since, maxModifiedDepth)
		return err
	})
	return found, err
}

// findModified searches f, which was opened with O_PATH, and closes it.
func findModified(ctx context.Context, f *os.File, name string, since time.Time, depth int) (string, error) {
	defer func() { _ = f.Close() }() // only a handle
	info, err := f.Stat()
	switch {
	case err != nil:
		return "", err
	case info.Mode().IsRegular() && info.ModTime().After(since):
		return name, nil
	case !info.IsDir() || depth == 0:
		return "", nil
	}
	dir, err := os.Open(proc(f))
	if err != nil {
		return "", err
	}
	defer func() { _ = dir.Close() }() // only read from
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV}
	for ctx.Err() == nil {
		entries, err := dir.Readdirnames(1)
		if errors.Is(err, io.EOF) || errors.Is(err, unix.ENOENT) {
			return "", nil
		} else if err != nil {
			return "", err
		}
		fd, err := unix.Openat2(int(f.Fd()), entries[0], how)
		if errors.Is(err, unix.EXDEV) || errors.Is(err, unix.ENOENT) {
			continue
		} else if err != nil {
			return "", err
		}
		child := path.Join(name, entries[0])
		if found, err := findModified(ctx, os.NewFile(uintptr(fd), child), child, since, depth-1); found != "" || err != nil {
			return found, err
		}
	}
	return "", ctx.Err()
}
