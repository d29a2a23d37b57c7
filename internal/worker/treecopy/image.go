package treecopy

import (
	"cmp"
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

// maxImageEntries keeps Capture short.
const maxImageEntries = 10_000

// copyStep is how much of a file is copied before the context is checked again.
const copyStep = 64 << 20

// Tree is a directory, or a single file.
type Tree struct {
	Root string
	// Except are the paths below it that are left out, relative to it.
	Except []string
}

// below returns the part of the tree at a relative path.
func (t Tree) below(at string) Tree {
	part := Tree{Root: filepath.Join(t.Root, at)}
	for _, path := range t.Except {
		if rel, err := filepath.Rel(at, path); err == nil && filepath.IsLocal(rel) {
			part.Except = append(part.Except, rel)
		}
	}
	return part
}

// Size is that of an image: its entries, and the bytes of its copies.
type Size struct {
	Entries int
	Bytes   int64
}

// Within reports whether s does not exceed a limit.
func (s Size) Within(limit Size) bool { return s.Entries <= limit.Entries && s.Bytes <= limit.Bytes }

// ImageRoom returns the size of the largest image in a directory. It leaves half of the free space to other programs.
func ImageRoom(in string) (Size, error) {
	var space unix.Statfs_t
	if err := unix.Statfs(in, &space); err != nil {
		return Size{}, fmt.Errorf("measure the free space: %w", err)
	}
	free := int64(space.Bavail) * int64(space.Bsize) //nolint:unconvert // its type depends on the architecture
	return Size{maxImageEntries, free / 2}, nil
}

// An Image shows trees as they were at one moment, without a copy of all their files.
//
// It has a copy of each entry that had changed since a checkpoint, and of the directories above it. The other entries
// of those directories are empty mount points, on which Read mounts the originals. So the image is right while those
// stay unchanged, which their change times prove.
type Image struct {
	since Checkpoint
	in    string
	trees []*imageTree
	// used is its size so far.
	used, room Size
	// copies are the paths of the copied files with several names.
	copies map[inode]string
	// prepared are the copies that Prepare has made after the checkpoint settled.
	prepared map[inode]preparedFile
	settled  Checkpoint
}

// imageTree is the part of an image that stands for one tree.
type imageTree struct {
	Tree

	copy string
	// changed is false if there is no copy, because the whole tree is unchanged.
	changed bool
	// shared are the entries that are not copied, by path.
	shared map[string]inode
}

// NewImage returns an image that is yet to be captured, in an empty directory that the caller removes. It fails if the
// change times of the trees prove nothing.
func (c Checkpoint) NewImage(in string, limit Size, trees []Tree) (*Image, error) {
	if c.remote {
		return nil, errors.New("the change times of the file system are not reliable")
	}
	m := &Image{since: c, in: in, room: limit, copies: map[inode]string{}, prepared: map[inode]preparedFile{}}
	for i, tree := range trees {
		m.trees = append(m.trees, &imageTree{Tree: tree, copy: filepath.Join(in, strconv.Itoa(i)), shared: map[string]inode{}})
	}
	return m, nil
}

// Capture makes the image, once. Nothing may write to the trees meanwhile. It fails if the image exceeds its limit.
func (m *Image) Capture(ctx context.Context) error {
	for _, t := range m.trees {
		changed, err := m.since.changes(ctx, t.Tree, m.room.Entries)
		if err != nil {
			return err
		}
		t.changed = len(changed) > 0
		if err := m.copyTree(ctx, t, changed); err != nil {
			return err
		}
	}
	return nil
}

// Bytes returns the size of the files that Capture has copied. Each name of a file counts.
func (m *Image) Bytes() int64 { return m.used.Bytes }

// Unchanged reports whether nothing had changed between the checkpoint and the image.
func (m *Image) Unchanged() bool {
	return !slices.ContainsFunc(m.trees, func(t *imageTree) bool { return t.changed })
}

func (m *Image) copyTree(ctx context.Context, t *imageTree, changed map[string]bool) error {
	var finish []func() error
	err := walk(ctx, t.Root, func(f *file) error {
		if slices.Contains(t.Except, f.Path) {
			return fs.SkipDir
		}
		m.used.Entries++
		if m.used.Entries > m.room.Entries {
			return errChanged
		}
		to := filepath.Join(t.copy, f.Path)
		if !changed[f.Path] && (f.Is(unix.S_IFDIR) || f.Is(unix.S_IFREG)) {
			if m.since.at.IsZero() { // the image is to be whole, and a writer that is not paused has added this
				return errChanged
			}
			t.shared[f.Path] = inode{f.Stat.Dev, f.Stat.Ino}
			if err := createEntry(f, to, nil); err != nil {
				return err
			}
			return fs.SkipDir
		}
		set, err := m.copyEntry(ctx, f, to)
		finish = append(finish, set)
		return err
	})
	for i := len(finish) - 1; err == nil && i >= 0; i-- { // a directory after its entries
		err = finish[i]()
	}
	return err
}

// copyEntry copies one entry, and returns a function that sets its attributes.
func (m *Image) copyEntry(ctx context.Context, f *file, to string) (func() error, error) {
	if f.Is(unix.S_IFREG) {
		m.used.Bytes += f.Stat.Size
	}
	if !m.used.Within(m.room) {
		return nil, errChanged
	}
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
	isPrepared, err := m.takePrepared(f, to)
	switch {
	case err != nil, isPrepared:
	case a.GetSize() > 0:
		_, err = copyContent(ctx, f, to, a.GetSize())
	default:
		err = createEntry(f, to, a.GetTarget())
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

// copyContent copies up to limit bytes of a regular file into a new one, and returns their number.
func copyContent(ctx context.Context, f *file, to string, limit int64) (copied int64, _ error) {
	in, err := f.Open()
	if err != nil {
		return 0, err
	}
	defer func() { _ = in.Close() }() // only read from
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	for err == nil && copied < limit {
		var n int64
		n, err = io.CopyN(out, in, min(copyStep, limit-copied)) // a reflink, where the file system has them
		copied, err = copied+n, cmp.Or(err, ctx.Err())
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return copied, errors.Join(err, out.Close())
}

// Read is like [Read], with the image at the paths of its trees. It first calls stage, which may mount the trees at those
// paths. It fails if it cannot prove that read has seen the trees as they were.
//
// The mounts exist in no other namespace, so removing the image never removes an original.
func (m *Image) Read(ctx context.Context, stage func() error, read func()) error {
	return inNamespace(func() error {
		if err := stage(); err != nil {
			return err
		}
		return m.readInNamespace(ctx, read)
	})
}

func (m *Image) readInNamespace(ctx context.Context, read func()) error {
	for _, t := range m.trees {
		if err := t.mount(); err != nil {
			return err
		}
		if err := restrict(t.Root); err != nil {
			return err
		}
	}
	read()
	for _, t := range m.trees {
		for path := range t.shared {
			if _, err := m.since.changes(ctx, t.below(path), 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// mount mounts the shared entries in the copy, and the copy over the original.
func (t *imageTree) mount() error {
	root, err := unix.Open(t.Root, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(root) }() // a path only
	if !t.changed {
		return checkInode(root, t.shared["."])
	}
	for path, want := range t.shared {
		// Containers write to the original again, and may have put a link in the place of a directory.
		fd, err := unix.Openat2(root, path, &unix.OpenHow{
			Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
		})
		if err != nil {
			return fmt.Errorf("open %q: %w", path, err)
		}
		err = checkInode(fd, want)
		if err == nil {
			err = unix.Mount(safepath.Proc(fd), filepath.Join(t.copy, path), "", unix.MS_BIND|unix.MS_REC, "")
		}
		err = errors.Join(err, unix.Close(fd))
		if err != nil {
			return fmt.Errorf("mount %q: %w", path, err)
		}
	}
	return unix.Mount(t.copy, t.Root, "", unix.MS_BIND|unix.MS_REC, "")
}

// checkInode fails with errChanged unless an open file is the expected one.
func checkInode(fd int, want inode) error {
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil || (inode{stat.Dev, stat.Ino}) == want {
		return err
	}
	return errChanged
}
