package userns

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
)

// ErrNoIDMap means that a file system does not support idmapped mounts.
var ErrNoIDMap = errors.New("its file system does not support idmapped mounts")

// Stage holds the mounts of one container while the OCI runtime creates it. The runtime binds them into the container,
// where they outlast the Stage. They are prepared here because only recent runtimes can idmap a mount, and because a
// runtime that has entered the user namespace cannot search the directories of the host's root.
type Stage struct {
	mapping Mapping
	ns      *os.File
	dir     string
	points  int
}

// NewStage mounts a stage in a new directory below parent, which all users must be able to search. ns is a user
// namespace with the mapping m, and must stay open until Close.
func NewStage(parent string, m Mapping, ns *os.File) (*Stage, error) {
	dir, err := os.MkdirTemp(parent, "")
	if err != nil {
		return nil, fmt.Errorf("stage mounts: %w", err)
	}
	if err := unix.Mount("stage", dir, "tmpfs", 0, fmt.Sprintf("mode=0710,gid=%d", m.GID)); err != nil {
		return nil, errors.Join(fmt.Errorf("stage mounts: %w", err), os.Remove(dir))
	}
	return &Stage{mapping: m, ns: ns, dir: dir}, nil
}

// Close unmounts everything on the stage.
func (s *Stage) Close() error {
	if err := unix.Unmount(s.dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount stage: %w", err)
	}
	return os.Remove(s.dir)
}

// Map returns the path of an idmapped mount of source and of the mounts below it.
func (s *Stage) Map(source string) (string, error) {
	return s.clone(source, unix.AT_RECURSIVE, true)
}

// Expose returns a path of source that the container's root can resolve. The owners of the files are not mapped.
func (s *Stage) Expose(source string, recursive bool) (string, error) {
	if s.mapping.CanResolve(source) {
		return source, nil
	}
	if recursive {
		return s.clone(source, unix.AT_RECURSIVE, false)
	}
	return s.clone(source, 0, false)
}

// Layers mounts a file system that consists of image layers, and returns its path. All its directories are idmapped,
// including the upper one, so that what a container writes is stored with the IDs that the container sees.
func (s *Stage) Layers(m mount.Mount) (string, error) {
	if m.Type != "overlay" {
		return s.Map(m.Source)
	}
	var dirs []string
	for _, o := range m.Options {
		if _, paths := overlayDirs(o); paths != nil {
			dirs = append(dirs, paths...)
		}
	}
	common := commonDir(dirs) // the upper and the work directory must be on one mount
	mapped, err := s.clone(common, 0, true)
	if err != nil {
		return "", err
	}
	m.Options = slices.Clone(m.Options)
	for i, o := range m.Options {
		if key, paths := overlayDirs(o); paths != nil {
			for j, path := range paths {
				paths[j] = filepath.Join(mapped, strings.TrimPrefix(path, common))
			}
			m.Options[i] = key + "=" + strings.Join(paths, ":")
		}
	}
	target, err := s.point(true)
	if err != nil {
		return "", err
	}
	// Overlayfs creates its work files and whiteouts as the user that mounted it.
	if err := s.mapping.AsRoot(func() error { return m.Mount(target) }); err != nil {
		return "", fmt.Errorf("mount idmapped layers, which needs Linux 5.19: %w", err)
	}
	return target, nil
}

// overlayDirs returns the key and the directories of a mount option of overlayfs; nil if it names none.
func overlayDirs(option string) (key string, dirs []string) {
	key, value, _ := strings.Cut(option, "=")
	if key != "lowerdir" && key != "upperdir" && key != "workdir" {
		return key, nil
	}
	return key, strings.Split(value, ":")
}

// commonDir returns the innermost directory that contains all of the absolute paths.
func commonDir(paths []string) string {
	dir := filepath.Dir(paths[0])
	for dir != "/" && slices.ContainsFunc(paths, func(p string) bool { return !strings.HasPrefix(p, dir+"/") }) {
		dir = filepath.Dir(dir)
	}
	return dir
}

// clone mounts a copy of the mount at source on the stage. The copy is private: otherwise Close would also unmount what is
// mounted below source.
func (s *Stage) clone(source string, flags uint, idmap bool) (string, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|flags)
	if err != nil {
		return "", fmt.Errorf("copy mount of %s: %w", source, err)
	}
	defer unix.Close(tree) //nolint:errcheck // a handle
	attr := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if idmap {
		attr.Attr_set, attr.Userns_fd = unix.MOUNT_ATTR_IDMAP, uint64(s.ns.Fd())
	}
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|flags, &attr)
	if idmap && (errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS)) {
		return "", ErrNoIDMap
	}
	if err != nil {
		return "", fmt.Errorf("configure mount of %s: %w", source, err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(tree, &st); err != nil {
		return "", fmt.Errorf("inspect %s: %w", source, err)
	}
	target, err := s.point(st.Mode&unix.S_IFMT == unix.S_IFDIR)
	if err != nil {
		return "", err
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return "", fmt.Errorf("stage mount of %s: %w", source, err)
	}
	return target, nil
}

// point creates a mount point.
func (s *Stage) point(isDir bool) (path string, err error) {
	s.points++
	path = filepath.Join(s.dir, strconv.Itoa(s.points))
	if isDir {
		err = os.Mkdir(path, 0o700)
	} else {
		err = os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("create mount point: %w", err)
	}
	return path, nil
}

// CanResolve reports whether the container's root may search all directories above path.
func (m Mapping) CanResolve(path string) bool {
	for path != "/" {
		path = filepath.Dir(path)
		var st unix.Stat_t
		if unix.Stat(path, &st) != nil || st.Mode&unix.S_IXOTH == 0 && (st.Gid != m.GID || st.Mode&unix.S_IXGRP == 0) {
			return false
		}
	}
	return true
}
