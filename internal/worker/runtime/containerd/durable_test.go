package containerd

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
)

// emptySnapshots is a snapshotter that accepts everything.
type emptySnapshots struct{ snapshots.Snapshotter }

func (s emptySnapshots) Prepare(ctx context.Context, key, _ string, _ ...snapshots.Opt) ([]mount.Mount, error) {
	return s.Mounts(ctx, key)
}

func (emptySnapshots) Mounts(_ context.Context, key string) ([]mount.Mount, error) {
	return []mount.Mount{{Type: "bind", Source: key}}, nil
}

func (emptySnapshots) Commit(context.Context, string, string, ...snapshots.Opt) error { return nil }

func TestLayersAreSyncedWhileTheyAreUnpacked(t *testing.T) {
	for name, c := range map[string]struct {
		key     string
		failure error // of the first sync
		syncs   int32
	}{
		"layer":       {"extract-1", nil, 4},
		"write error": {"extract-1", syscall.EIO, 2},
		"container":   {"0123abcd", nil, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var syncs atomic.Int32
			d := newDurableLayers(func(string) error {
				if syncs.Add(1) == 1 {
					return c.failure
				}
				return nil
			})
			d.Snapshotter = emptySnapshots{}
			if _, err := d.Prepare(t.Context(), c.key, ""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3*writebackPause + writebackPause/2)
			err := d.Commit(t.Context(), "layer", c.key)
			time.Sleep(time.Minute)
			if !errors.Is(err, c.failure) || syncs.Load() != c.syncs {
				t.Errorf("%s: got %v after %d syncs", name, err, syncs.Load())
			}
		})
	}
}
