package containerd

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// keepsSnapshot is the prefix of labels by which a snapshot protects others from containerd's garbage collection.
const keepsSnapshot = "containerd.io/gc.ref.snapshot." + snapshotter + "/"

// mountedImage resolves an image to mount in a container. The container's root snapshot references the image's
// layers, so they live as long as it does, even if the image is untagged. An empty digest matches any image.
func (e *Engine) mountedImage(ctx context.Context, id, ref, digest string) (*volumes.Image, error) {
	img, err := e.images.Resolve(ctx, ref)
	if model.KindOf(err) == model.NotFound { // else clients would pull the container's image and try again
		return nil, model.Errorf(model.Invalid, "No such image: %s. It is to be mounted: run `docker pull %s` first", ref, ref)
	}
	if err == nil {
		err = img.Is(ref, digest)
	}
	if err == nil && img.Chain != "" {
		err = e.images.EnsureUnpacked(ctx, ref, img)
	}
	if err != nil {
		return nil, err
	}
	snap := e.client.SnapshotService(snapshotter)
	label := keepsSnapshot + img.Chain
	if _, err := snap.Update(ctx, snapshots.Info{Name: id, Labels: map[string]string{label: img.Chain}}, "labels."+label); err != nil {
		return nil, fmt.Errorf("keep image %s: %w", ref, err)
	}
	view := id + "-view" // a temporary view, to find the layer directories
	mounts, err := snap.View(ctx, view, img.Chain)
	if errdefs.IsNotFound(err) {
		return nil, model.Errorf(model.Internal, "image %s is not unpacked: %w", ref, err)
	}
	if err != nil {
		return nil, fmt.Errorf("find layers of image %s: %w", ref, err)
	}
	if err := ignoreNotFound(snap.Remove(ctx, view)); err != nil {
		return nil, fmt.Errorf("find layers of image %s: %w", ref, err)
	}
	return &volumes.Image{ID: img.ID, Layers: archive.Layers(mounts)}, nil
}
