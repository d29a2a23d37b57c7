package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/containerd/continuity/sysx"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// The limits of an image, which keep Capture short.
const (
	maxImageEntries = 10_000
	maxImageBytes   = 1 << 30
)

// An Image shows trees as they were at one moment, without a copy of all their files.
//
// It has a copy of each entry that had changed since a checkpoint, and of the directories above it. The other entries
// of those directories are empty mount points, on which Read mounts the originals. So the image is right while those
// stay unchanged, which their change times prove.
type Image struct {
	since Checkpoint
	trees []*imageTree
	// entries and bytes are what the limits have left.
	entries int
	bytes   int64
	// copies are the paths of the copied files with several names.
	copies map[inode]string
}

// imageTree is the part of an image that stands for one directory.
type imageTree struct {
	original, copy string
	// changed is false if there is no copy, because the whole tree is unchanged.
	changed bool
	// shared are the entries that are mounted, by path.
	shared map[string]inode
}

// Capture makes an image of directories in an empty one, which the caller removes. Nothing may write to them meanwhile.
// It fails if too much has changed since the checkpoint, or if their change times prove nothing.
func (c Checkpoint) Capture(ctx context.Context, in string, dirs ...string) (*Image, error) {
	if c.unreliable || c.remote {
		return nil, errors.New("the change times of the file system are not reliable")
	}
	var space unix.Statfs_t
	if err := unix.Statfs(in, &space); err != nil {
		return nil, fmt.Errorf("measure the free space: %w", err)
	}
	free := int64(space.Bavail) * int64(space.Bsize) //nolint:unconvert // its type depends on the architecture
	m := &Image{since: c, entries: maxImageEntries, bytes: min(maxImageBytes, free/2), copies: map[inode]string{}}
	for i, dir := range dirs {
		changed, err := c.changes(ctx, dir, m.entries)
		if err != nil {
			return nil, err
		}
		t := &imageTree{original: dir, copy: filepath.Join(in, strconv.Itoa(i)), changed: len(changed) > 0, shared: map[string]inode{}}
		if m.trees = append(m.trees, t); t.changed {
			if err := m.copyTree(ctx, t, changed); err != nil {
				return nil, err
			}
		}
	}
	return m, nil
}

// Unchanged reports whether nothing had changed between the checkpoint and the image.
func (m *Image) Unchanged() bool {
	return !slices.ContainsFunc(m.trees, func(t *imageTree) bool { return t.changed })
}

func (m *Image) copyTree(ctx context.Context, t *imageTree, changed map[string]bool) error {
	var finish []func() error
	err := walk(ctx, t.original, func(f *file) error {
		if m.entries--; m.entries < 0 {
			return errChanged
		}
		to := filepath.Join(t.copy, f.Path)
		if !changed[f.Path] && (f.Is(unix.S_IFDIR) || f.Is(unix.S_IFREG)) {
			t.shared[f.Path] = inode{f.Stat.Dev, f.Stat.Ino}
			if err := createEntry(f, to, nil); err != nil {
				return err
			}
			return fs.SkipDir
		}
		set, err := m.copyEntry(f, to)
		finish = append(finish, set)
		return err
	})
	for i := len(finish) - 1; err == nil && i >= 0; i-- { // a directory after its entries
		err = finish[i]()
	}
	return err
}

// copyEntry copies one entry, and returns a function that sets its attributes.
func (m *Image) copyEntry(f *file, to string) (func() error, error) {
	if key := (inode{f.Stat.Dev, f.Stat.Ino}); !f.Is(unix.S_IFDIR) && f.Stat.Nlink > 1 {
		if !f.Is(unix.S_IFREG) { // its other names may be in a shared directory
			return nil, fmt.Errorf("%q is a special file with several names", f.Path)
		}
		if first := m.copies[key]; first != "" {
			return func() error { return nil }, os.Link(first, to)
		}
		m.copies[key] = to
	}
	a, err := f.attributes()
	if err != nil {
		return nil, err
	}
	if label, err := sysx.Getxattr(safepath.Proc(f.FD), selinuxLabel); err == nil {
		a.Xattrs = append(a.Xattrs, &skepv1.ExtendedAttribute{Name: []byte(selinuxLabel), Value: label})
	}
	if m.bytes -= a.GetSize(); m.bytes < 0 {
		return nil, errChanged
	}
	if err = createEntry(f, to, a.GetTarget()); err == nil && a.GetSize() > 0 {
		err = copyContent(f, to)
	}
	return func() error {
		fd, err := unix.Open(to, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		return errors.Join(setAttributes(fd, a), unix.Close(fd))
	}, err
}

// createEntry makes an empty entry of the type of f. target is that of a symbolic link.
func createEntry(f *file, at string, target []byte) error {
	switch kind := f.Stat.Mode & unix.S_IFMT; kind {
	case unix.S_IFDIR:
		return unix.Mkdir(at, 0o700)
	case unix.S_IFLNK:
		return unix.Symlink(string(target), at)
	default:
		return unix.Mknod(at, kind|0o600, int(f.Stat.Rdev))
	}
}

func copyContent(f *file, to string) error {
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // only read from
	out, err := os.OpenFile(to, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in) // a reflink, where the file system has them
	return errors.Join(err, out.Close())
}

// Read is like [Read], with the image at the paths of its directories. It fails if it cannot prove that read has seen
// the directories as they were.
//
// The mounts exist in no other namespace, so removing the image never removes an original.
func (m *Image) Read(ctx context.Context, read func()) error {
	return inNamespace(func() error { return m.readInNamespace(ctx, read) })
}

func (m *Image) readInNamespace(ctx context.Context, read func()) error {
	var shared []string
	for _, t := range m.trees {
		if !t.changed {
			shared = append(shared, t.original)
			continue
		}
		if err := t.mount(); err != nil {
			return err
		}
		for path := range t.shared {
			shared = append(shared, filepath.Join(t.original, path))
		}
	}
	for _, t := range m.trees {
		if err := restrict(t.original); err != nil {
			return err
		}
	}
	read()
	for _, path := range shared {
		if _, err := m.since.changes(ctx, path, 0); err != nil {
			return err
		}
	}
	return nil
}

// mount mounts the shared entries in the copy, and the copy over the original.
func (t *imageTree) mount() error {
	root, err := unix.Open(t.original, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(root) }() // a path only
	for path, want := range t.shared {
		// Containers write to the original again, and may have put a link in the place of a directory.
		fd, err := unix.Openat2(root, path, &unix.OpenHow{
			Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
		})
		if err != nil {
			return fmt.Errorf("open %q: %w", path, err)
		}
		var stat unix.Stat_t
		if err = unix.Fstat(fd, &stat); err == nil && (inode{stat.Dev, stat.Ino}) != want {
			err = errChanged
		}
		if err == nil {
			err = unix.Mount(safepath.Proc(fd), filepath.Join(t.copy, path), "", unix.MS_BIND|unix.MS_REC, "")
		}
		if err = errors.Join(err, unix.Close(fd)); err != nil {
			return fmt.Errorf("mount %q: %w", path, err)
		}
	}
	return unix.Mount(t.copy, t.original, "", unix.MS_BIND|unix.MS_REC, "")
}
