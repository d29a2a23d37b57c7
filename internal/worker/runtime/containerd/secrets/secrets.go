// Package secrets keeps the secrets, secret variables, configs and scratch paths of containers in memory for as long as
// a container may use them, and never on disk.
//
// Each container has a file system of its own below Store.Dir, which outlives the daemon. It is the only
// state there is: a Store may be copied and used from any goroutine, for one container by one at a time.
package secrets

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// defaultDir is where a container sees files that do not say where.
const defaultDir = "/run/secrets"

// Store keeps the files of all containers.
type Store struct {
	// Dir holds a directory for each container that has files, called as its id.
	Dir string
	// MountLabel is the SELinux label of the files that Write stores; empty for none.
	MountLabel string
}

func (s Store) dir(id string) string { return filepath.Join(s.Dir, id) }

// Write puts a container's files on a file system of its own that exists in memory only.
func (s Store) Write(id string, files []runtime.File) (err error) {
	dir := s.dir(id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return fmt.Errorf("make directory for secrets: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Remove(id))
		}
	}()
	if err := mountMemory(dir, s.MountLabel); err != nil {
		return err
	}
	return fill(dir, files)
}

// fill writes files into a directory: each has a number below "files", and the link of the same number
// below "links" leads to where the container sees it.
func fill(dir string, files []runtime.File) (err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open tmpfs of secrets: %w", err)
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	if err := errors.Join(root.Mkdir("files", 0o700), root.Mkdir("links", 0o700)); err != nil {
		return fmt.Errorf("write files of container: %w", err)
	}
	for i, f := range files {
		at, err := target(f.Path)
		if err == nil {
			err = root.Symlink(at, fmt.Sprintf("links/%d", i))
		}
		if err == nil {
			err = writeFile(root, fmt.Sprintf("files/%d", i), f)
		}
		if err != nil {
			return fmt.Errorf("write file %s: %w", f.Path, err)
		}
	}
	return nil
}

// target returns where a container sees a file. As with Docker, a relative name starts at defaultDir and
// may lead out of it.
func target(name string) (string, error) {
	at := filepath.Clean(name)
	if !filepath.IsAbs(at) {
		at = filepath.Join(defaultDir, at)
	}
	if at == "/" || at == defaultDir {
		return "", model.Errorf(model.Invalid, "the target %q of a secret or config is a directory, not a file", name)
	}
	return at, nil
}

// fileFlags allow execution: stacks bring their start scripts as configs.
const fileFlags = unix.MS_NODEV | unix.MS_NOSUID

// mountMemory mounts a file system whose pages the kernel never writes to swap: a tmpfs
// without swap (Linux 6.4), else a ramfs. The size of what is written is bounded by that of
// secrets and configs.
func mountMemory(dir, mountLabel string) error {
	if err := unix.Mount("tmpfs", dir, "tmpfs", fileFlags, label.FormatMountLabel("mode=0711,noswap", mountLabel)); err == nil {
		return nil
	}
	return mountRAM(dir, mountLabel)
}

func mountRAM(dir, mountLabel string) error {
	if err := unix.Mount("ramfs", dir, "ramfs", fileFlags, label.FormatMountLabel("mode=0711", mountLabel)); err != nil {
		return fmt.Errorf("mount memory for secrets: %w", err)
	}
	return nil
}

// inMemory reports whether a directory lies on such a file system.
func inMemory(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (st.Type == unix.TMPFS_MAGIC || st.Type == unix.RAMFS_MAGIC) && isMount(dir)
}

// isMount reports whether a directory is the root of a mount: its device differs from that
// of its parent.
func isMount(dir string) bool {
	var own, parent unix.Stat_t
	return unix.Lstat(dir, &own) == nil && unix.Lstat(filepath.Dir(dir), &parent) == nil && own.Dev != parent.Dev
}

func writeFile(root *os.Root, place string, f runtime.File) error {
	mode := fs.FileMode(f.Mode) & fs.ModePerm
	out, err := root.OpenFile(place, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = out.Write(f.Data)
	if err == nil {
		err = out.Chown(f.UID, f.GID)
	}
	if err == nil {
		err = out.Chmod(mode)
	}
	return errors.Join(err, out.Close())
}

// Mounts returns the mounts that show a container its files: one for each, so that a container keeps what
// its image has in the same directories.
func (s Store) Mounts(id string) ([]specs.Mount, error) {
	if err := s.checkPresent(id); err != nil {
		return nil, err
	}
	return mounts(s.dir(id))
}

// checkPresent returns an error if a container's file system is gone.
func (s Store) checkPresent(id string) error {
	if !inMemory(s.dir(id)) {
		return model.Errorf(model.Precondition,
			"the secrets of container %s are gone because it exited or the host restarted: %w", id, runtime.ErrRecreate)
	}
	return nil
}

func mounts(dir string) ([]specs.Mount, error) {
	out, err := scratchMounts(dir)
	if err != nil {
		return nil, fmt.Errorf("read scratch paths of container: %w", err)
	}
	add := func(source, target string) {
		out = append(out, specs.Mount{
			Destination: target, Type: "bind", Source: source, Options: []string{"bind", "ro", "nosuid", "nodev", "rprivate"},
		})
	}
	links, err := os.ReadDir(filepath.Join(dir, "links"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read files of container: %w", err)
	}
	for _, l := range links {
		target, err := os.Readlink(filepath.Join(dir, "links", l.Name()))
		if err != nil {
			return nil, fmt.Errorf("read files of container: %w", err)
		}
		add(filepath.Join(dir, "files", l.Name()), target)
	}
	// Containers made before commit b8f4443 have what is below defaultDir in a tree like it.
	tree := filepath.Join(dir, "secrets")
	err = filepath.WalkDir(tree, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			add(path, defaultDir+strings.TrimPrefix(path, tree))
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read files of container: %w", err)
	}
	slices.SortFunc(out, func(a, b specs.Mount) int { return strings.Compare(a.Destination, b.Destination) })
	return out, nil
}

// Remove removes a container's files, if it has any.
func (s Store) Remove(id string) error {
	dir := s.dir(id)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount secrets: %w", err)
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove directory of secrets: %w", err)
	}
	return nil
}
