package containerd

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
)

// ContainerUsage returns the bytes that a container has written over its image, and those of its whole
// root file system.
func (e *Engine) ContainerUsage(ctx context.Context, id string) (written, all int64, err error) {
	sizes, err := e.chain(ctx, id)
	if errdefs.IsNotFound(err) { // it was set aside with containerd's database
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, fmt.Errorf("measure container %s: %w", id, err)
	}
	for _, n := range sizes {
		all += n
	}
	return sizes[id], all, nil
}

// ImageLayers returns the sizes of an image's layers, keyed by snapshot name, which is the same in all images that
// share a layer. It returns nil for an image that is not unpacked.
func (e *Engine) ImageLayers(ctx context.Context, ref string) (map[string]int64, error) {
	img, err := e.images.Resolve(e.ns(ctx), ref)
	if err != nil {
		return nil, err
	}
	sizes, err := e.chain(ctx, img.Chain)
	if errdefs.IsNotFound(err) {
		return nil, nil //nolint:nilnil // nothing on this disk
	}
	if err != nil {
		return nil, fmt.Errorf("measure image %s: %w", ref, err)
	}
	return sizes, nil
}

// chain returns the sizes of a snapshot and its ancestors.
func (e *Engine) chain(ctx context.Context, key string) (map[string]int64, error) {
	ctx = e.ns(ctx)
	sn, sizes := e.client.SnapshotService(snapshotter), map[string]int64{}
	for key != "" {
		u, err := sn.Usage(ctx, key)
		if err != nil {
			return nil, err
		}
		info, err := sn.Stat(ctx, key)
		if err != nil {
			return nil, err
		}
		sizes[key], key = u.Size, info.Parent
	}
	return sizes, nil
}
