package safepath

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// MaxDepth bounds the file descriptors of a walk.
const MaxDepth = 2048

// Entry is a file of a tree, opened with O_PATH. It is valid during its visit.
type Entry struct {
	FD int
	// Path is relative to the root of the tree, which is ".".
	Path string
	Stat unix.Stat_t
}

// Walk visits a tree in sorted order, directories first, and follows no symbolic link. It skips entries that vanish, and
// the content of a directory for which visit returns [fs.SkipDir].
func Walk(ctx context.Context, root string, visit func(*Entry) error) error {
	return walker{list: (*Entry).Names, visit: visit}.walkRoot(ctx, root)
}

// WalkPaths is like [Walk], but visits only the root and some paths, which must include their ancestors. It lists no
// directory.
func WalkPaths(ctx context.Context, root string, paths iter.Seq[string], visit func(*Entry) error) error {
	names := map[string][]string{} // by directory
	for _, at := range slices.Sorted(paths) {
		if dir := path.Dir(at); at != "." {
			names[dir] = append(names[dir], path.Base(at))
		}
	}
	list := func(dir *Entry) ([]string, error) { return names[dir.Path], nil }
	return walker{list: list, visit: visit}.walkRoot(ctx, root)
}

// WalkFD is like [Walk] for a root that is open.
func WalkFD(ctx context.Context, fd int, visit func(*Entry) error) error {
	return walker{list: (*Entry).Names, visit: visit}.walk(ctx, &Entry{FD: fd, Path: "."}, 0)
}

// walker visits the entries that list returns for each directory.
type walker struct {
	list  func(dir *Entry) ([]string, error)
	visit func(*Entry) error
}

func (w walker) walkRoot(ctx context.Context, root string) error {
	fd, err := unix.Open(root, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: root, Err: err}
	}
	defer func() { _ = unix.Close(fd) }() // a path only
	return w.walk(ctx, &Entry{FD: fd, Path: "."}, 0)
}

func (w walker) walk(ctx context.Context, e *Entry, depth int) error {
	if depth > MaxDepth {
		return fmt.Errorf("directories are nested more than %d deep", MaxDepth)
	}
	if err := errors.Join(ctx.Err(), unix.Fstat(e.FD, &e.Stat)); err != nil {
		return err
	}
	switch err := w.visit(e); {
	case errors.Is(err, fs.SkipDir):
		return nil
	case err != nil || !e.Is(unix.S_IFDIR):
		return err
	}
	names, err := w.list(e)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("list %q: %w", e.Path, err)
	}
	for _, name := range names {
		child := &Entry{Path: path.Join(e.Path, name)}
		child.FD, err = unix.Openat(e.FD, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.ENOENT) {
			continue
		} else if err != nil {
			return fmt.Errorf("open %q: %w", child.Path, err)
		}
		if err := errors.Join(w.walk(ctx, child, depth+1), unix.Close(child.FD)); err != nil {
			return err
		}
	}
	return nil
}

// Is reports whether the entry has a type, such as [unix.S_IFDIR].
func (e *Entry) Is(kind uint32) bool { return e.Stat.Mode&unix.S_IFMT == kind }

// Open opens a regular file or a directory for reading.
func (e *Entry) Open() (*os.File, error) {
	fd, err := unix.Open(Proc(e.FD), unix.O_RDONLY|unix.O_NOATIME|unix.O_CLOEXEC, 0) // os.OpenFile would try to poll it
	if errors.Is(err, unix.EPERM) {                                                  // O_NOATIME is for the owner
		fd, err = unix.Open(Proc(e.FD), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), e.Path), nil
}

// Readlink returns the target of a symbolic link.
func (e *Entry) Readlink() (string, error) {
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(e.FD, "", target)
	if err != nil {
		return "", fmt.Errorf("read link %q: %w", e.Path, err)
	}
	return string(target[:n]), nil
}

// Names lists a directory in sorted order.
func (e *Entry) Names() ([]string, error) {
	dir, err := e.Open()
	if err != nil {
		return nil, err
	}
	names, err := dir.Readdirnames(-1)
	slices.Sort(names)
	return names, errors.Join(err, dir.Close())
}

// Proc names the file that a descriptor refers to, even if that is a symbolic link.
func Proc(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }
