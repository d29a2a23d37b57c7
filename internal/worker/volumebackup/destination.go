package volumebackup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// This file finds out where a directory is restored, and what is there.

const (
	// workPrefix begins the name of the directory into which restic restores. That is inside the destination, and so on its
	// file system; for a file, it is beside it.
	workPrefix = ".skep-restore"
	// usedTimeout bounds the time for measuring the files that one restore replaces.
	usedTimeout = 20 * time.Second
)

// destination is a directory or a file that a restore writes.
type destination struct {
	*skepv1.RestoredDirectory

	// path leads to it without a symbolic link. It need not exist.
	path string
	// kept are the paths below it, relative to it, that are left as they are. mounts are those of other file systems.
	kept, mounts []string
}

// locate resolves the links of the host's admin in the path of a directory, and refuses what must not be written.
func (c *Call) locate(d *skepv1.RestoredDirectory, targets []string) (*destination, error) {
	trusted := d.GetPath()
	if d.GetWithin() != "" && hostpath.Within(d.GetWithin(), trusted) {
		trusted = d.GetWithin()
	}
	to := &destination{RestoredDirectory: d, path: filepath.Join(resolve(trusted), strings.TrimPrefix(d.GetPath(), trusted))}
	overlaps := func(dir string) bool { return filepath.IsAbs(dir) && hostpath.Overlap(to.path, resolve(dir)) }
	if !hostpath.Restorable(d.GetPath()) || !hostpath.Restorable(to.path) || overlaps(c.DataRoot) || slices.ContainsFunc(targets, overlaps) {
		return nil, model.Errorf(model.Precondition, "%s belongs to the system, or overlaps the data root or a backup target, "+
			"so no restore writes there: restore it into a volume with --as", to.path)
	}
	if to.path != d.GetPath() && hostpath.Within("/etc", to.path) {
		return nil, model.Errorf(model.Precondition, "%s is a link to %s, which a restore does not follow: restore it into a volume with --as",
			d.GetPath(), to.path)
	}
	var err error
	to.mounts, err = mountsBelow(to.path)
	if err != nil {
		return nil, err
	}
	for _, point := range to.mounts {
		to.keep(to.path, point)
	}
	for _, nested := range d.GetNested() {
		to.keep(d.GetPath(), nested)
	}
	return to, nil
}

// keep leaves a path below dir as it is, with the working directory that its own restore may have beside it.
func (d *destination) keep(dir, path string) {
	if rel, isBelow := strings.CutPrefix(path, dir+"/"); isBelow {
		d.kept = append(d.kept, rel, filepath.Join(filepath.Dir(rel), workBeside(rel)))
	}
}

// workBeside returns the name of the working directory for a file.
func workBeside(file string) string {
	return fmt.Sprintf("%s-%.8x", workPrefix, sha256.Sum256([]byte(filepath.Base(file))))
}

// resolve follows the links in the part of a path that exists.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	} else if path == filepath.Dir(path) {
		return path
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}

// openExact opens a path with O_PATH, and follows no link.
func openExact(path string) (*os.File, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ELOOP) {
		return nil, model.Errorf(model.Precondition, "%s leads through a symbolic link that a task may have made, or whose target is missing: "+
			"remove the link, or restore into a volume with --as", path)
	} else if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// openNearest opens a path like openExact, or else its nearest ancestor that exists.
func openNearest(path string) (*os.File, error) {
	f, err := openExact(path)
	if errors.Is(err, fs.ErrNotExist) && path != "/" {
		return openNearest(filepath.Dir(path))
	}
	return f, err
}

// DescribeDirectories returns the state of each directory of a transfer. isTask tells the containers of tasks by their
// labels.
func (c *Call) DescribeDirectories(
	ctx context.Context, t *skepv1.VolumeTransfer, targets []string, isTask func(labels map[string]string) bool,
) (list []*skepv1.DirectoryState, _ error) {
	containers, err := c.Engine.List(ctx)
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(usedTimeout)
	for _, d := range t.GetDirectories() {
		to, err := c.locate(d, targets)
		if err != nil {
			return nil, err
		}
		state, err := to.describe(ctx, c.DataRoot, deadline)
		if err != nil {
			return nil, err
		}
		for _, container := range containers {
			for _, m := range container.Mounts {
				isUser := container.State.Running && m.Type == mount.TypeBind && hostpath.MayHoldData(m.Source) &&
					hostpath.Overlap(resolve(m.Source), to.path)
				if isUser && isTask(container.Config.Labels) {
					state.Busy = true
				} else if isUser {
					state.Containers = append(state.Containers, strings.TrimPrefix(container.Name, "/"))
				}
			}
		}
		list = append(list, state)
	}
	return list, nil
}

func (d *destination) describe(ctx context.Context, dataRoot string, deadline time.Time) (*skepv1.DirectoryState, error) {
	f, err := openNearest(d.path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only examined
	var disk unix.Statfs_t
	var here, root unix.Stat_t
	points, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return !hostpath.Within(m.Mountpoint, f.Name()), false })
	if err := errors.Join(err, unix.Fstatfs(int(f.Fd()), &disk), unix.Fstat(int(f.Fd()), &here)); err != nil {
		return nil, fmt.Errorf("examine %s: %w", f.Name(), err)
	}
	state := &skepv1.DirectoryState{
		FreeBytes: disk.Bavail * uint64(disk.Bsize), Mounts: d.mounts,
		WithVolumes: unix.Stat(filepath.Join(dataRoot, "volumes"), &root) == nil && root.Dev == here.Dev,
	}
	for _, m := range points {
		if len(m.Mountpoint) >= len(state.GetFileSystem()) {
			state.FileSystem, state.Type = m.Mountpoint, m.FSType
		}
	}
	if f.Name() != d.path {
		return state, nil
	}
	if kind := here.Mode & unix.S_IFMT; kind != unix.S_IFDIR && kind != unix.S_IFREG {
		return nil, model.Errorf(model.Precondition, "%s is neither a directory nor a regular file: remove it", d.path)
	}
	state.Begun = slices.ContainsFunc(d.workDirs(), func(dir string) bool { _, err := os.Lstat(dir); return err == nil })
	return state, d.measure(ctx, f, state, deadline)
}

// workDirs returns the paths of its working directory if it is a directory, and if it is a file.
func (d *destination) workDirs() []string {
	return []string{filepath.Join(d.path, workPrefix), filepath.Join(filepath.Dir(d.path), workBeside(d.path))}
}

// measure finds the files that a restore would delete. Directories do not count, and neither does an empty mounted file.
func (d *destination) measure(ctx context.Context, f *os.File, state *skepv1.DirectoryState, deadline time.Time) error {
	errEnough := errors.New("measured enough")
	err := safepath.WalkFD(ctx, int(f.Fd()), func(e *safepath.Entry) error {
		switch {
		case slices.Contains(d.kept, e.Path):
			return fs.SkipDir
		case !e.Is(unix.S_IFDIR):
			state.UsedBytes += uint64(e.Stat.Blocks * 512)
			isData := !hostpath.Within(workPrefix, e.Path) && (e.Path != "." || e.Stat.Size > 0)
			state.Occupied = state.GetOccupied() || isData
		}
		if state.GetOccupied() && time.Now().After(deadline) {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}
