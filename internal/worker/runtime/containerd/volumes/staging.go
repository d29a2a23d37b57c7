package volumes

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/continuity/sysx"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// A volume is filled in three steps, so that an interruption never leaves a partial copy that looks like data:
//
//  1. The files are copied into a staging directory. An interrupted copy is deleted and repeated.
//  2. The staging directory is renamed to completeName. This commits the copy.
//  3. Its entries are moved into the volume. An interrupted move is resumed.
//
// Only these two directories are ever deleted, and a move never replaces a file. The volume's own directory is not
// replaced, because running containers may have it mounted.
const (
	stagingPrefix = ".skep-fill-"
	completeName  = ".skep-filled"
)

// staging has the paths with which one volume is filled.
type staging struct {
	data, partial, complete string
}

// stagingOf places the staging directories next to a volume's data, where containers do not see them. If the data is
// on another mount they must be inside it, because a rename cannot cross mounts.
func (s *Store) stagingOf(v *record) staging {
	data, parent, owner := s.data(v.Name), s.dir(v.Name), "local"
	if v.external() || separateMount(data) {
		// Other nodes may fill the same file system. The time of creation differs between nodes.
		parent, owner = data, strconv.FormatInt(v.Created.UnixNano(), 36)
	}
	return staging{data: data, partial: filepath.Join(parent, stagingPrefix+owner), complete: filepath.Join(parent, completeName)}
}

// separateMount reports whether dir may be on another mount than its parent.
func separateMount(dir string) bool {
	mounted, err := mountinfo.Mounted(dir)
	return err != nil || mounted || !isDir(dir)
}

// isDir reports whether path is a directory, and not a symbolic link to one.
func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// settle deletes an incomplete copy and moves a complete one into the volume.
func (g staging) settle() error {
	if isDir(g.partial) {
		if err := os.RemoveAll(g.partial); err != nil {
			return fmt.Errorf("remove incomplete copy: %w", err)
		}
	}
	if !isDir(g.complete) {
		return nil
	}
	if err := moveEntries(g.complete, g.data); err != nil && !errors.Is(err, fs.ErrNotExist) { // another node finished it
		return fmt.Errorf("move copied files into place: %w", err)
	}
	if err := os.RemoveAll(g.complete); err != nil {
		return fmt.Errorf("remove staging directory: %w", err)
	}
	return nil
}

// fill gives the volume what write puts into a new directory, with the owner and mode of that directory, unless the
// volume has received data in the meantime.
func (g staging) fill(write func(dir string) error) error {
	err := write(g.partial)
	if err == nil {
		err = g.commit()
	}
	return errors.Join(err, g.settle())
}

func (g staging) commit() error {
	if empty, err := isEmpty(g.data); err != nil || !empty {
		return err
	}
	if err := copyAttributes(g.data, g.partial); err != nil {
		return fmt.Errorf("set owner and mode: %w", err)
	}
	if empty, err := isEmpty(g.partial); err != nil || empty {
		return err
	}
	if err := syncFileSystem(g.partial); err != nil { // after a power loss the rename may be on disk without the files
		return fmt.Errorf("write copied files to disk: %w", err)
	}
	if err := os.Rename(g.partial, g.complete); err != nil && !errors.Is(err, fs.ErrExist) { // another node was first
		return fmt.Errorf("commit copied files: %w", err)
	}
	return nil
}

// isEmpty reports whether a directory has no entries other than incomplete copies, stashes and those in ignored.
func isEmpty(dir string, ignored ...string) (bool, error) {
	f, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }() // only read from
	for {
		names, err := f.Readdirnames(1)
		if errors.Is(err, io.EOF) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		if name := names[0]; !strings.HasPrefix(name, stagingPrefix) && name != runtime.StashDir && !slices.Contains(ignored, name) {
			return false, nil
		}
	}
}

// moveEntries moves the entries of one directory into another, except those that exist there. A container may control
// the name from, so a symbolic link is not followed.
func moveEntries(from, to string) error {
	dir, err := os.OpenFile(from, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // only read from
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		target := filepath.Join(to, name)
		err := unix.Renameat2(int(dir.Fd()), name, unix.AT_FDCWD, target, unix.RENAME_NOREPLACE)
		if errors.Is(err, unix.EINVAL) { // NFS does not support the flag
			_, err = os.Lstat(target)
			if errors.Is(err, fs.ErrNotExist) {
				err = unix.Renameat(int(dir.Fd()), name, unix.AT_FDCWD, target)
			}
		}
		if err != nil && !errors.Is(err, fs.ErrExist) && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", target, err)
		}
	}
	return nil
}

// copyAttributes gives a directory the owner, mode and extended attributes of another.
func copyAttributes(to, from string) error {
	var st unix.Stat_t
	if err := unix.Lstat(from, &st); err != nil {
		return err
	}
	if err := os.Chown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := unix.Chmod(to, st.Mode&0o7777); err != nil {
		return err
	}
	names, err := sysx.LListxattr(from)
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return err
	}
	for _, name := range names {
		value, err := sysx.LGetxattr(from, name)
		if err == nil {
			err = unix.Setxattr(to, name, value, 0)
		}
		if err != nil && !errors.Is(err, unix.ENOTSUP) { // some file systems list attributes that cannot be set
			return fmt.Errorf("attribute %s: %w", name, err)
		}
	}
	return nil
}

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}
