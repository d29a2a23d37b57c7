package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/containerd/containerd/v2/core/snapshots"
	"golang.org/x/sys/unix"
)

// durableLayers syncs the files of a layer before containerd records it as complete, as the daemon does. Images and the
// cache would otherwise have empty files after a power failure.
type durableLayers struct{ snapshots.Snapshotter }

func (d durableLayers) Commit(ctx context.Context, name, key string, opts ...snapshots.Opt) error {
	mounts, err := d.Mounts(ctx, key)
	if err != nil {
		return err
	}
	dir := mounts[0].Source // a first layer is a bind mount
	for _, option := range mounts[0].Options {
		if upper, ok := strings.CutPrefix(option, "upperdir="); ok {
			dir = upper
		}
	}
	f, err := os.Open(dir)
	if err == nil {
		err = errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
	}
	if err != nil {
		return fmt.Errorf("write a layer to disk: %w", err)
	}
	return d.Snapshotter.Commit(ctx, name, key, opts...)
}
