package local

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// scopedEngine filters the engine by the caller's scope: objects outside it appear not to exist. Requests for a
// single container are not filtered here, because the parent package has already checked its id.
type scopedEngine struct{ runtime.Engine }

// List implements runtime.Inspector.
func (e scopedEngine) List(ctx context.Context) ([]*container.InspectResponse, error) {
	all, err := e.Engine.List(ctx)
	if s := httpapi.VisibilityOf(ctx); s != nil {
		all = slices.DeleteFunc(slices.Clone(all), func(c *container.InspectResponse) bool { return !s.Container(c.Config.Labels) })
	}
	return all, err
}

// ListVolumes implements runtime.Volumes.
func (e scopedEngine) ListVolumes(ctx context.Context) ([]*volume.Volume, error) {
	all, err := e.Engine.ListVolumes(ctx)
	if s := httpapi.VisibilityOf(ctx); s != nil {
		all = slices.DeleteFunc(slices.Clone(all), func(v *volume.Volume) bool { return !s.Volume(v.Name) })
	}
	return all, err
}

// InspectVolume implements runtime.Volumes.
func (e scopedEngine) InspectVolume(ctx context.Context, name string) (*volume.Volume, error) {
	if s := httpapi.VisibilityOf(ctx); s != nil && !s.Volume(name) {
		return nil, docker.NoSuchVolume(name)
	}
	return e.Engine.InspectVolume(ctx, name)
}

// ListImages implements runtime.Images.
func (e scopedEngine) ListImages(ctx context.Context) ([]image.Summary, error) {
	all, err := e.Engine.ListImages(ctx)
	if s := httpapi.VisibilityOf(ctx); s != nil {
		all = slices.DeleteFunc(slices.Clone(all), func(i image.Summary) bool { return !s.Image(slices.Concat(i.RepoTags, i.RepoDigests)) })
	}
	return all, err
}

// InspectImage implements runtime.Images.
func (e scopedEngine) InspectImage(ctx context.Context, ref string) (*image.InspectResponse, error) {
	i, err := e.Engine.InspectImage(ctx, ref)
	if s := httpapi.VisibilityOf(ctx); s != nil && err == nil && !s.Image(slices.Concat(i.RepoTags, i.RepoDigests)) {
		return nil, docker.NoSuchImage(ref)
	}
	return i, err
}

// History implements runtime.Images.
func (e scopedEngine) History(ctx context.Context, ref string) ([]image.HistoryResponseItem, error) {
	if _, err := e.InspectImage(ctx, ref); err != nil {
		return nil, err
	}
	return e.Engine.History(ctx, ref)
}

// ExecInspect implements runtime.Streams.
func (e scopedEngine) ExecInspect(ctx context.Context, id string) (*container.ExecInspectResponse, error) {
	found, err := e.Engine.ExecInspect(ctx, id)
	s := httpapi.VisibilityOf(ctx)
	if s == nil || err != nil {
		return found, err
	}
	switch c, err := e.Inspect(ctx, found.ContainerID); {
	case err != nil && model.KindOf(err) != model.NotFound:
		return nil, err
	case err != nil || !s.Container(c.Config.Labels):
		return nil, docker.NoSuchExec(id)
	default:
		return found, nil
	}
}

// ExecResize implements runtime.ExecController.
func (e scopedEngine) ExecResize(ctx context.Context, id string, width, height uint32) error {
	if httpapi.VisibilityOf(ctx) != nil {
		if _, err := e.ExecInspect(ctx, id); err != nil {
			return err
		}
	}
	return e.Engine.ExecResize(ctx, id, width, height)
}
