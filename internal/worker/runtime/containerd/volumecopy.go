package containerd

import (
	"context"
	"io"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

var _ runtime.VolumeArchives = (*Engine)(nil)

func (e *Engine) withVolume(ctx context.Context, name string, f func(*archive.FS) error) error {
	return e.volumes.WithData(ctx, name, func(dir string) error { return f(&archive.FS{Name: name, Only: dir}) })
}

// StatInVolume implements runtime.VolumeArchives.
func (e *Engine) StatInVolume(ctx context.Context, volume, path string) (st *container.PathStat, err error) {
	err = e.withVolume(ctx, volume, func(files *archive.FS) error {
		st, err = files.Stat(path)
		if model.KindOf(err) == model.NotFound {
			return nil
		}
		return err
	})
	return st, err
}

// CopyFromVolume implements runtime.VolumeArchives.
func (e *Engine) CopyFromVolume(ctx context.Context, volume, path string, to io.Writer) error {
	return e.withVolume(ctx, volume, func(files *archive.FS) error {
		return files.CopyFrom(ctx, path, func(*container.PathStat) io.Writer { return to })
	})
}

// CopyToVolume implements runtime.VolumeArchives.
func (e *Engine) CopyToVolume(ctx context.Context, volume, dir string, from io.Reader, keepOwners bool) error {
	return e.withVolume(ctx, volume, func(files *archive.FS) error {
		return files.CopyTo(ctx, dir, from, archive.Options{KeepKind: true, InheritOwner: !keepOwners})
	})
}
