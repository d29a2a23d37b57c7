package containerd

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// writebackPause is the time between syncs while a layer is unpacked. Most layers are complete sooner.
const writebackPause = 100 * time.Millisecond

// durableLayers syncs the files of a layer before containerd records it as complete. containerd syncs only that record, so
// a power loss would leave a layer with empty files, which it never unpacks again. Doing it in the client also covers an
// external containerd, and one that an older daemon has started.
//
// It also syncs while a layer is unpacked, so that little is left to write at the end.
type durableLayers struct {
	snapshots.Snapshotter

	syncDisk func(dir string) error
	// writebacks has the *writeback of each snapshot that is being unpacked, by key.
	writebacks sync.Map
}

// writeback is a goroutine that syncs a disk repeatedly.
type writeback struct {
	stop context.CancelFunc
	// result receives the first failure, or nil. The kernel reports a write error to only one sync.
	result chan error
}

func newDurableLayers(syncDisk func(dir string) error) *durableLayers {
	return &durableLayers{syncDisk: syncDisk}
}

// Prepare implements snapshots.Snapshotter. The writeback of a layer ends with Commit, Remove or ctx.
func (d *durableLayers) Prepare(ctx context.Context, key, parent string, opts ...snapshots.Opt) ([]mount.Mount, error) {
	mounts, err := d.Snapshotter.Prepare(ctx, key, parent, opts...)
	if err != nil || !strings.HasPrefix(key, snapshots.UnpackKeyPrefix) {
		return mounts, err
	}
	ctx, stop := context.WithCancel(ctx)
	w := &writeback{stop: stop, result: make(chan error, 1)}
	d.writebacks.Store(key, w)
	go func() {
		err := d.syncRepeatedly(ctx, archive.Layers(mounts)[0])
		if w.result <- err; err == nil {
			d.writebacks.Delete(key)
		}
	}()
	return mounts, nil
}

func (d *durableLayers) syncRepeatedly(ctx context.Context, dir string) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(writebackPause):
		}
		if err := d.syncDisk(dir); err != nil {
			return err
		}
	}
}

// endWriteback stops the writeback of a snapshot, if it has one, and returns its result.
func (d *durableLayers) endWriteback(key string) error {
	found, ok := d.writebacks.LoadAndDelete(key)
	if !ok {
		return nil
	}
	w := found.(*writeback)
	w.stop()
	return <-w.result
}

// Commit implements snapshots.Snapshotter.
func (d *durableLayers) Commit(ctx context.Context, name, key string, opts ...snapshots.Opt) error {
	earlier := d.endWriteback(key)
	mounts, err := d.Mounts(ctx, key)
	if err != nil {
		return err
	}
	if err := errors.Join(earlier, d.syncDisk(archive.Layers(mounts)[0])); err != nil {
		return err
	}
	return d.Snapshotter.Commit(ctx, name, key, opts...)
}

// Remove implements snapshots.Snapshotter.
func (d *durableLayers) Remove(ctx context.Context, key string) error {
	_ = d.endWriteback(key) // the files are discarded
	return d.Snapshotter.Remove(ctx, key)
}
