package archive

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/safepath"
)

// mounted calls f while the container's root file system is mounted, without its other mounts.
func (c *FS) mounted(write bool, f func(root *os.File) error) (err error) {
	mounts, err := c.Rootfs()
	if err != nil {
		return err
	}
	if !write { // apart from the container's own, which may be mounted at the same time
		dirs := Layers(mounts)
		mounts = []mount.Mount{{Type: "overlay", Source: "overlay", Options: []string{"ro", "lowerdir=" + strings.Join(dirs, ":")}}}
		if len(dirs) == 1 {
			mounts = []mount.Mount{{Type: "bind", Source: dirs[0], Options: []string{"rbind", "ro"}}}
		}
	}
	dir, err := os.MkdirTemp(c.Scratch, "")
	if err != nil {
		return fmt.Errorf("mount root file system: %w", err)
	}
	defer func() { err = errors.Join(err, safepath.Unpin(dir)) }()
	if err := mount.All(mounts, dir); err != nil {
		return fmt.Errorf("mount root file system: %w", err)
	}
	// Keep mounts made below it from propagating.
	if err := unix.Mount("", dir, "", unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("mount root file system: %w", err)
	}
	root, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("open root file system: %w", err)
	}
	defer func() { _ = root.Close() }() // only a handle
	return f(root)
}

// Clean unmounts and removes what a process that died during a call left in its scratch directory.
func Clean(scratch string) error {
	entries, err := os.ReadDir(scratch)
	if err != nil {
		return fmt.Errorf("list mount points: %w", err)
	}
	var errs []error
	for _, x := range entries {
		errs = append(errs, safepath.Unpin(filepath.Join(scratch, x.Name())))
	}
	return errors.Join(errs...)
}

// bindVolumes mounts the container's volumes in its mounted root file system. Missing mount points are created, as
// they would be at container start. The binds are not recursive: unmounting ours would also unmount a volume's
// submounts on the host.
func (c *FS) bindVolumes(root *os.File) error {
	inner := slices.SortedStableFunc(slices.Values(c.Volumes), func(a, b Volume) int { return cmp.Compare(len(a.Target), len(b.Target)) })
	for _, v := range inner {
		if err := v.bind(root); err != nil {
			return fmt.Errorf("mount %s: %w", v.Target, err)
		}
	}
	return nil
}

func (v Volume) bind(root *os.File) error {
	from := v.Source
	if len(v.Layers) > 0 {
		from = v.Layers[0]
	}
	source, err := os.Stat(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the container could not start with it, but files may be copied
	}
	if err != nil {
		return err
	}
	at := containerPath{root: root, rel: "." + path.Clean(v.Target), follow: true}
	target, err := at.open(0)
	if errors.Is(err, fs.ErrNotExist) {
		if err := at.make(source.IsDir()); err != nil {
			return err
		}
		target, err = at.open(0)
	}
	if err != nil {
		return err
	}
	defer func() { _ = target.Close() }() // only a handle
	if len(v.Layers) > 0 {
		return unix.Mount("overlay", proc(target), "overlay", unix.MS_RDONLY, "lowerdir="+strings.Join(v.Layers, ":"))
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, v.Source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree) //nolint:errcheck // a handle
	err = unix.MoveMount(tree, "", int(target.Fd()), "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
	if err != nil || !v.ReadOnly {
		return err
	}
	// Not by its path, which may lead through a volume that another container changes.
	return unix.Mount("", safepath.Proc(tree), "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "")
}

// make makes an empty file or directory at a place, and the directories above it.
func (p containerPath) make(isDir bool) error {
	u := unpacker{to: containerPath{root: p.root, rel: "."}}
	defer u.forget()
	name := inside(p.rel)
	dir, err := u.parent(name)
	if err != nil {
		return err
	}
	if isDir {
		return dir.Mkdir(path.Base(name), 0o755)
	}
	f, err := dir.Create(path.Base(name))
	if err != nil {
		return err
	}
	return f.Close()
}
