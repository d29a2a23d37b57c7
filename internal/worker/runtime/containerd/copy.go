package containerd

import (
	"context"
	"io"
	"time"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

var (
	_ runtime.Archives    = (*Engine)(nil)
	_ runtime.WriteFinder = (*Engine)(nil)
)

// withFiles calls f with the files of a container. If f writes, a container that does not run cannot start
// until f returns.
func (e *Engine) withFiles(ctx context.Context, ref string, write bool, f func(*saved, *archive.FS) error) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	s := e.view(c)
	files := &archive.FS{
		Name: ref, Scratch: e.stateDir(mountDir),
		Rootfs: func() ([]ctdmount.Mount, error) { return e.rootMounts(e.ns(ctx), c) },
	}
	if isRunning(s) && s.Pid != 0 {
		if root, err := archive.OpenRunning(s.Pid, c.id); err == nil { // else it has ended meanwhile
			defer func() { _ = root.Close() }() // only a handle
			files.Running, files.UserNS = root, s.UserNS
			return f(&s, files)
		}
	}
	if write {
		c, err = e.acquire(ctx, c.id)
		if err != nil {
			return err
		}
		defer c.release()
		s = e.view(c)
		if isRunning(s) {
			return model.Errorf(model.Conflict, "container %s was started meanwhile", c.id)
		}
	}
	files.ReadOnly = s.Host.ReadonlyRootfs
	user := c.id + " (docker cp)"
	defer e.volumes.Release(context.WithoutCancel(ctx), user)
	if err := e.volumes.Mount(ctx, user, s.Mounts, s.Host.Mounts); err != nil {
		return err
	}
	mounts, unpin, err := e.volumes.Pin(e.stateDir(mountDir), s.Mounts)
	if err != nil {
		return err
	}
	defer e.logUnpin(ctx, unpin)
	for _, m := range mounts {
		if m.Type == mount.TypeTmpfs {
			continue // empty while nothing runs
		}
		v := archive.Volume{Target: m.Destination, Source: m.HostPath, ReadOnly: !m.RW}
		if m.HostPath == "" {
			v.Layers = m.Image.Layers
		}
		files.Volumes = append(files.Volumes, v)
	}
	return f(&s, files)
}

// StatPath implements runtime.Archives.
func (e *Engine) StatPath(ctx context.Context, ref, name string) (st *container.PathStat, err error) {
	err = e.withFiles(ctx, ref, false, func(_ *saved, files *archive.FS) error {
		st, err = files.Stat(name)
		return err
	})
	return st, err
}

// CopyFrom implements runtime.Archives.
func (e *Engine) CopyFrom(ctx context.Context, ref, name string, begin func(*container.PathStat) io.Writer) error {
	return e.withFiles(ctx, ref, false, func(_ *saved, files *archive.FS) error { return files.CopyFrom(ctx, name, begin) })
}

// CopyTo implements runtime.Archives.
func (e *Engine) CopyTo(ctx context.Context, ref, name string, from io.Reader, opts runtime.CopyOptions) error {
	return e.withFiles(ctx, ref, true, func(s *saved, files *archive.FS) error {
		how := archive.Options{KeepKind: opts.KeepKind}
		if opts.OwnByUser && s.Config.User != "" {
			rootfs, err := files.Rootfs()
			if err != nil {
				return err
			}
			user, err := ocispec.LookupUser(layers(archive.Layers(rootfs)), s.Config.User, s.Host.GroupAdd)
			if err != nil {
				return err
			}
			how.Owner = &archive.Owner{UID: int(user.UID), GID: int(user.GID)}
		}
		return files.CopyTo(ctx, name, from, how)
	})
}

// Export implements runtime.Archives.
func (e *Engine) Export(ctx context.Context, ref string, w io.Writer) error {
	return e.withFiles(ctx, ref, false, func(_ *saved, files *archive.FS) error { return files.Export(ctx, w) })
}

// Changes implements runtime.Archives.
func (e *Engine) Changes(ctx context.Context, ref string) (changes []container.FilesystemChange, err error) {
	err = e.withFiles(ctx, ref, false, func(_ *saved, files *archive.FS) error {
		rootfs, err := files.Rootfs()
		if err != nil {
			return err
		}
		changes, err = archive.Changes(ctx, archive.Layers(rootfs))
		changes = withoutMountpoints(changes)
		return err
	})
	return changes, err
}

// FindWrite implements runtime.WriteFinder.
func (e *Engine) FindWrite(ctx context.Context, ref, name string, since time.Time) (found string, err error) {
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	e.mu.Lock()
	since = model.Earlier(since, model.Earlier(c.began, c.Started)) // Started is recorded when the program may already have written
	e.mu.Unlock()
	err = e.withFiles(ctx, ref, false, func(_ *saved, files *archive.FS) error {
		const tick = 10 * time.Millisecond // the clock of file systems lags by up to this
		found, err = files.ModifiedSince(ctx, name, since.Add(-tick))
		return err
	})
	return found, err
}
