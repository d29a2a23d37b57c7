package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/continuity/sysx"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// maxDepth bounds the file descriptors of a walk.
	maxDepth     = 2048
	selinuxLabel = "security.selinux"
)

// file is an entry of a tree, opened with O_PATH.
type file struct {
	fd   int
	path string
	stat unix.Stat_t
	// link is the path at which the walk first met the file, if it has met it before.
	link string
}

type inode struct{ device, number uint64 }

// walk visits a tree in sorted order, directories first. It skips entries that vanish, and the content of a directory
// for which visit returns [fs.SkipDir].
func walk(ctx context.Context, dir string, visit func(*file) error) error {
	w := walker{visit, map[inode]string{}}
	if _, err := os.Lstat(dir); err != nil {
		return err
	}
	return w.enter(ctx, unix.AT_FDCWD, dir, ".", 0)
}

type walker struct {
	visit func(*file) error
	first map[inode]string
}

func (w walker) enter(ctx context.Context, parent int, name, at string, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("directories are nested more than %d deep", maxDepth)
	}
	fd, err := unix.Openat(parent, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("open %q: %w", at, err)
	}
	defer func() { _ = unix.Close(fd) }() // a path only
	f := &file{fd: fd, path: at}
	if err := errors.Join(ctx.Err(), unix.Fstat(fd, &f.stat)); err != nil {
		return err
	}
	if key := (inode{f.stat.Dev, f.stat.Ino}); !f.is(unix.S_IFDIR) && f.stat.Nlink > 1 {
		if f.link = w.first[key]; f.link == "" {
			w.first[key] = at
		}
	}
	switch err := w.visit(f); {
	case errors.Is(err, fs.SkipDir):
		return nil
	case err != nil || !f.is(unix.S_IFDIR):
		return err
	}
	names, err := f.names()
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("list %q: %w", at, err)
	}
	for _, child := range names {
		if err := w.enter(ctx, fd, child, path.Join(at, child), depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (f *file) is(kind uint32) bool { return f.stat.Mode&unix.S_IFMT == kind }

// procPath names the file that a descriptor refers to, even if that is a symbolic link.
func procPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// open opens a regular file or a directory for reading.
func (f *file) open() (*os.File, error) {
	fd, err := unix.Open(procPath(f.fd), unix.O_RDONLY|unix.O_NOATIME|unix.O_CLOEXEC, 0) // os.OpenFile would try to poll it
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.path), nil
}

func (f *file) names() ([]string, error) {
	dir, err := f.open()
	if err != nil {
		return nil, err
	}
	names, err := dir.Readdirnames(-1)
	slices.Sort(names)
	return names, errors.Join(err, dir.Close())
}

// attributes returns everything about a file but its content.
func (f *file) attributes() (*skepv1.TreeAttributes, error) {
	if f.link != "" {
		return &skepv1.TreeAttributes{Link: []byte(f.link)}, nil
	}
	a := &skepv1.TreeAttributes{Mode: f.stat.Mode, Uid: f.stat.Uid, Gid: f.stat.Gid}
	a.MtimeSeconds, a.MtimeNanos = f.stat.Mtim.Unix()
	switch f.stat.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		a.Size = f.stat.Size
	case unix.S_IFBLK, unix.S_IFCHR:
		a.Device = f.stat.Rdev
	case unix.S_IFLNK:
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(f.fd, "", target)
		if err != nil {
			return nil, fmt.Errorf("read link %q: %w", f.path, err)
		}
		a.Target = slices.Clone(target[:n])
	}
	names, err := xattrNames(f.fd)
	if err != nil {
		return nil, fmt.Errorf("list the extended attributes of %q: %w", f.path, err)
	}
	for _, name := range names {
		switch value, err := sysx.Getxattr(procPath(f.fd), name); {
		case err == nil:
			a.Xattrs = append(a.Xattrs, &skepv1.ExtendedAttribute{Name: []byte(name), Value: value})
		case !errors.Is(err, unix.ENODATA):
			return nil, fmt.Errorf("read the extended attribute %q of %q: %w", name, f.path, err)
		}
	}
	return a, nil
}

// xattrNames returns the sorted names of the extended attributes that are copied.
func xattrNames(fd int) ([]string, error) {
	names, err := sysx.Listxattr(procPath(fd))
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	slices.SortFunc(names, strings.Compare)
	return slices.DeleteFunc(names, func(name string) bool { return name == selinuxLabel }), err
}
