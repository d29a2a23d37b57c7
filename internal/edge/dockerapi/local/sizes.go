package local

import (
	"context"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"

	"github.com/skep-dev/skep/internal/core/model"
)

// sizer is an engine that reports disk usage.
type sizer interface {
	// ContainerUsage returns what a container has written over its image, and its whole root file system.
	ContainerUsage(ctx context.Context, id string) (written, all int64, err error)
	// ImageLayers returns the sizes of an image's layers, by names that images have in common.
	ImageLayers(ctx context.Context, ref string) (map[string]int64, error)
}

// written returns the bytes that a container has written over its image; 0 for one that is
// removed in the meantime.
func (a *API) written(ctx context.Context, c *container.InspectResponse) (int64, error) {
	err := a.addSizes(ctx, c)
	if err != nil {
		return 0, err
	}
	return *c.SizeRw, nil
}

// addSizes fills in a container's disk usage. The sizes are zero if it is removed concurrently.
func (a *API) addSizes(ctx context.Context, c *container.InspectResponse) error {
	if c.SizeRw != nil {
		return nil
	}
	var written, all int64
	if engine, ok := a.cfg.Engine.(sizer); ok {
		var err error
		written, all, err = engine.ContainerUsage(ctx, c.ID)
		if err != nil {
			if _, gone := a.engine.Inspect(ctx, c.ID); model.KindOf(gone) != model.NotFound {
				return err
			}
		}
	}
	c.SizeRw, c.SizeRootFs = &written, &all
	return nil
}

// sharedSizes returns the bytes that each image shares with others, and the total disk usage of all images.
func (a *API) sharedSizes(ctx context.Context, all []image.Summary) (shared map[string]int64, total int64, err error) {
	shared = map[string]int64{}
	engine, ok := a.cfg.Engine.(sizer)
	if !ok {
		for _, i := range all {
			total += max(i.Size, 0)
		}
		return shared, total, nil
	}
	layers, users := map[string]map[string]int64{}, map[string]int{}
	for _, i := range all {
		layers[i.ID], err = engine.ImageLayers(ctx, i.ID)
		if err != nil && model.KindOf(err) != model.NotFound {
			return nil, 0, err
		}
		for name, size := range layers[i.ID] {
			users[name]++
			if users[name] == 1 {
				total += size
			}
		}
	}
	for id, own := range layers {
		for name, size := range own {
			if users[name] > 1 {
				shared[id] += size
			}
		}
	}
	return shared, total, nil
}
