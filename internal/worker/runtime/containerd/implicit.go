package containerd

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

var (
	_ runtime.VolumeRenewer = (*Engine)(nil)
	_ runtime.LayerMeasurer = (*Engine)(nil)
)

// RenewVolumes implements runtime.VolumeRenewer.
func (e *Engine) RenewVolumes(ctx context.Context, id, predecessor string) error {
	ctx = e.ns(ctx)
	c, err := e.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer c.release()
	defer e.volumes.Release(context.WithoutCancel(ctx), c.id)
	s := e.view(c)
	rootfs, err := e.rootMounts(ctx, c)
	if err != nil {
		return err
	}
	for _, m := range s.Host.Mounts {
		if m.VolumeOptions == nil || m.VolumeOptions.Labels[volumespec.ImplicitLabel] == "" {
			continue
		}
		r := volumes.Renewal{
			Use: volumes.Use{Container: c.id, Image: s.ImageID, Volume: m.Source, Rootfs: rootfs}, Path: path.Clean(m.Target),
			Fresh: m.VolumeOptions.Labels[volumespec.ImplicitLabel] == volumespec.ImplicitFresh, NoCopy: m.VolumeOptions.NoCopy,
		}
		r.Predecessor, err = e.anonymousUse(ctx, predecessor, r.Path)
		if err != nil {
			return err
		}
		if err := e.volumes.Renew(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// anonymousUse returns the anonymous volume that a container has at a path. It is nil if there is none, or no such
// container.
func (e *Engine) anonymousUse(ctx context.Context, id, target string) (use *volumes.Use, err error) {
	e.mu.Lock()
	c := e.containers[id]
	e.mu.Unlock()
	if c == nil {
		return use, nil
	}
	s := e.view(c)
	for _, m := range s.Mounts {
		if m.Destination == target && slices.Contains(s.Anon, m.Name) {
			use = &volumes.Use{Container: id, Image: s.ImageID, Volume: m.Name}
			use.Rootfs, err = e.rootMounts(ctx, c)
		}
	}
	return use, err
}

// WrittenToLayer implements runtime.LayerMeasurer.
func (e *Engine) WrittenToLayer(ctx context.Context, id string) (runtime.Written, error) {
	c, err := e.find(id)
	if err != nil {
		return runtime.Written{}, err
	}
	rootfs, err := e.rootMounts(e.ns(ctx), c)
	layers := archive.Layers(rootfs)
	if err != nil || len(layers) < 2 { // without layers, the container's files are not apart from the image's
		return runtime.Written{}, err
	}
	created := e.view(c).Created
	var tally volumes.Tally
	err = safepath.Walk(ctx, layers[0], func(entry *safepath.Entry) error {
		isTemporary := hostpath.IsTemporary("/" + entry.Path)
		switch {
		case isTemporary && entry.Is(unix.S_IFDIR):
			return fs.SkipDir
		case isTemporary || !entry.Is(unix.S_IFREG):
		case !inAnyLayer(layers[1:], entry.Path), time.Unix(entry.Stat.Mtim.Unix()).After(created) && volumes.IsDatabase(entry):
			tally.Add(entry)
		}
		return nil
	})
	return tally.Written, err
}

func inAnyLayer(layers []string, name string) bool {
	return slices.ContainsFunc(layers, func(layer string) bool {
		_, err := os.Lstat(filepath.Join(layer, name))
		return err == nil
	})
}
