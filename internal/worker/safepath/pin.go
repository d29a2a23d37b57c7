package safepath

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// ErrOutside means that a symbolic link leads out of a directory.
var ErrOutside = errors.New("a symbolic link leads out of the directory")

// OpenWithin opens a path with O_PATH. It follows symbolic links, and fails if the result is not in dir.
func OpenWithin(dir, path string) (*os.File, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path)
	resolved, err := os.Readlink(Proc(fd))
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if rel, err := filepath.Rel(dir, resolved); err != nil || !filepath.IsLocal(rel) {
		return nil, errors.Join(ErrOutside, f.Close())
	}
	return f, nil
}

// Pin mounts an open file, with the mounts below it, at a new path in scratch. Other programs can then use that path,
// which no container can redirect. The caller must call [Unpin].
func Pin(scratch string, f *os.File) (path string, err error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	path = filepath.Join(scratch, rand.Text())
	if info.IsDir() {
		err = os.Mkdir(path, 0o700)
	} else {
		err = os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("create mount point: %w", err)
	}
	err = unix.Mount(Proc(int(f.Fd())), path, "", unix.MS_BIND|unix.MS_REC, "")
	if err == nil {
		err = unix.Mount("", path, "", unix.MS_SLAVE|unix.MS_REC, "") // or Unpin would unmount the originals below it
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("mount %s: %w", f.Name(), err), Unpin(path))
	}
	return path, nil
}

// Unpin removes a mount point and its mounts. Bind mounts of it remain.
func Unpin(path string) error {
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return os.Remove(path)
}

// Restrict makes the mount at a path refuse to follow symbolic links and to open devices, for programs that walk it by
// path. Before Linux 5.14, that does not extend to the mounts below it.
func Restrict(path string) error {
	err := unix.MountSetattr(unix.AT_FDCWD, path, unix.AT_RECURSIVE, &unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW | unix.MOUNT_ATTR_NODEV,
	})
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) {
		err = unix.Mount("", path, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NOSYMFOLLOW|unix.MS_NODEV, "")
	}
	if err != nil {
		return fmt.Errorf("disable symbolic links in %s: %w", path, err)
	}
	return nil
}
