package containerd

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/quota"
)

// limitRoot limits what a new container can write to its own file system, if its options say so.
func limitRoot(c *record) error {
	size, err := quota.Size(c.Host.StorageOpt)
	if err != nil || size == 0 {
		return err
	}
	dirs := writable(c.rootfs)
	disk, _, _ := strings.Cut(dirs[0], "/io.containerd.") // the part of the path that users recognize
	if err := quota.Possible(disk); err != nil {
		return err
	}
	c.Limited = true
	return quota.Limit(size, dirs...)
}

// limitsStorage reports whether limitRoot can work.
func (e *Engine) limitsStorage() bool {
	return quota.Possible(filepath.Join(e.cfg.Root, "containerd")) == nil
}

// removeRoot removes the root file system of id, if there is one. If limited is set it may have a quota, which is
// freed first because it is found through the file system.
func (e *Engine) removeRoot(ctx context.Context, id string, limited bool) error {
	sn := e.client.SnapshotService(snapshotter)
	if limited {
		mounts, err := sn.Mounts(ctx, id)
		if err != nil {
			return ignoreNotFound(err)
		}
		if err := quota.Free(writable(mounts)[0]); err != nil {
			return err
		}
	}
	if err := sn.Remove(ctx, id); err != nil {
		return ignoreNotFound(err)
	}
	select {
	case e.removed <- struct{}{}:
	default:
	}
	return nil
}

// freeAfter is the quiet period after the last root file system removal before garbage collection is requested.
const freeAfter = 2 * time.Second

// freeSpace has containerd delete the files of removed root file systems, until ctx ends. It does so by itself, but
// overlooks those that are removed while it deletes others.
func (e *Engine) freeSpace(ctx context.Context) error {
	var quiet <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.removed:
			quiet = time.After(freeAfter)
		case <-quiet:
			if err := e.images.CollectGarbage(ctx); err != nil && ctx.Err() == nil {
				e.log.LogAttrs(ctx, slog.LevelWarn, "files of removed containers may stay until the next one is removed", slog.Any("error", err))
			}
		}
	}
}

// writable returns the directories that take what is written to a root file system: the topmost layer, and the one in
// which the kernel prepares files for it.
func writable(mounts []rootMount) []string {
	top := archive.Layers(mounts)[0]
	return []string{top, filepath.Join(filepath.Dir(top), "work")}
}
