package imageresolve

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/registry"
	godigest "github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// findImage resolves a reference, and remembers what a tag meant.
func (a *Resolver) findImage(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	found, err := a.locateImage(ctx, ref, auth)
	if err == nil && imagecopies.Digest(ref) == "" {
		a.noteResolved(ref, found)
	}
	return found, err
}

func (a *Resolver) locateImage(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	if a.local == nil {
		return nil, model.Errorf(model.Unimplemented, "this node runs no containers, so it does not ask registries")
	}
	if !a.copiesImages() {
		return a.askRegistry(ctx, ref, auth)
	}
	here, pulled, err := a.localImage(ctx, ref)
	if err != nil {
		return a.findFarImage(ctx, ref, auth)
	}
	timeout := localImageTimeout
	if pulled {
		timeout = pulledImageTimeout
	}
	ask, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found, err := a.askRegistry(ask, ref, auth)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err == nil {
		a.images.note(found.Descriptor.Digest.String(), lookup{inRegistry: true})
		return found, nil
	}
	if pulled && imagecopies.Digest(ref) == "" && !unreachable(err) {
		return nil, err // the tag may have moved since this node pulled it
	}
	a.images.note(here.Descriptor.Digest.String(), lookup{})
	if !pulled {
		markOnNodesOnly(here)
	}
	return here, nil
}

func markOnNodesOnly(found *registry.DistributionInspect) {
	annotations := map[string]string{client.OnNodesOnlyAnnotation: "true"}
	maps.Copy(annotations, found.Descriptor.Annotations)
	found.Descriptor.Annotations = annotations
}

// askRegistry resolves a reference in its registry, and remembers for a tag whether that failed.
func (a *Resolver) askRegistry(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	found, err := a.distribution(ctx, ref, auth)
	if imagecopies.Digest(ref) == "" && !errors.Is(ctx.Err(), context.Canceled) {
		a.images.note(nameKey(ref), lookup{failure: err})
	}
	return found, err
}

// unreachable reports whether an error means that the registry gave no answer, as opposed to a refusal.
func unreachable(err error) bool {
	return model.KindOf(err) == model.Unavailable || errors.Is(err, context.DeadlineExceeded)
}

// findFarImage resolves an image that this node lacks. If the registry does not have it or is slow to
// respond, it falls back to an image that was built or loaded on another node.
func (a *Resolver) findFarImage(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	type answer struct {
		found *registry.DistributionInspect
		err   error
	}
	ask, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, 1)
	go func() {
		found, err := a.askRegistry(ask, ref, auth)
		answers <- answer{found, err}
	}()
	slow := time.NewTimer(localImageTimeout)
	defer slow.Stop()
	var answered *answer
	select {
	case got := <-answers:
		answered = &got
		if got.err == nil {
			return got.found, nil
		}
	case <-slow.C:
	}
	found, err := a.imageElsewhere(ctx, ref)
	if err == nil || model.KindOf(err) == model.Precondition {
		return found, err
	}
	if answered == nil {
		got := <-answers
		answered = &got
	}
	return answered.found, answered.err
}

// refuseID hides the nodes' images from a scoped user who asks by ID: an ID does not show whose image it is.
func refuseID(ctx context.Context, ref string) error {
	if authz.ViewOf(ctx) != nil && imagespec.MayBeImageID(ref) {
		return model.Errorf(model.NotFound, "No such image: %s", ref)
	}
	return nil
}

// localImage describes an image of this node, and reports whether it was pulled.
func (a *Resolver) localImage(ctx context.Context, ref string) (_ *registry.DistributionInspect, pulled bool, _ error) {
	if err := refuseID(ctx, ref); err != nil {
		return nil, false, err
	}
	return a.local.LocalImage(ctx, ref)
}

// imageElsewhere asks the other nodes for an image that was built or loaded there.
func (a *Resolver) imageElsewhere(ctx context.Context, ref string) (*registry.DistributionInspect, error) {
	if err := refuseID(ctx, ref); err != nil {
		return nil, err
	}
	images, err := cluster.Client(a.manager, skepv1.NewImagesClient)
	if err != nil {
		return nil, err
	}
	resp, err := images.Find(ctx, &skepv1.FindImageRequest{Name: ref})
	if err != nil {
		return nil, wire.FromStatus(err)
	}
	image := resp.GetImage()
	found := &registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{MediaType: image.GetMediaType(), Digest: godigest.Digest(image.GetDigest()), Size: image.GetSize()},
	}
	found.Descriptor.Annotations = map[string]string{
		runtime.ContentAnnotation: image.GetContent(), runtime.VolumesAnnotation: runtime.VolumesValue(image.GetVolumes()),
	}
	if platform, err := platforms.Parse(image.GetPlatform()); err == nil { // else any node may try
		found.Platforms = []ocispec.Platform{platform}
	}
	markOnNodesOnly(found)
	a.images.note(image.GetDigest(), lookup{nodeID: resp.GetNodeId()})
	return found, nil
}

// IsPulled reports whether this node has pulled an image of a name from a registry.
func (a *Resolver) IsPulled(ctx context.Context, name string) bool {
	_, pulled, err := a.local.LocalImage(ctx, name)
	return err == nil && pulled
}
