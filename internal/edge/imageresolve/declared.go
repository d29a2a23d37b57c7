package imageresolve

import (
	"context"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// NameVolumes gives a service of a deployment its implicit volumes, and describes its image, which must have been
// resolved. old is the spec that is replaced, or nil. If no node and no registry has the image, it is taken to declare
// the paths of the implicit volumes that the service has.
func (a *Resolver) NameVolumes(ctx context.Context, old, spec *api.ServiceSpec, r Request) (*skepv1.PlannedImage, error) {
	container := spec.GetTask().GetContainer()
	if container == nil || !workload.HasDefaults(spec.GetAnnotations()) {
		return new(skepv1.PlannedImage), nil
	}
	cursor, err := a.manager.Follow()
	if err != nil {
		return nil, err
	}
	declared, isKnown := a.declaredVolumes(ctx, container, r)
	if !isKnown {
		declared = anonymous.Paths(old)
	}
	anonymous.Name(cursor.Snapshot(), old, spec, declared)
	return &skepv1.PlannedImage{Volumes: declared, OnNodesOnly: a.isBuilt(ctx, container.GetImage())}, nil
}

// isBuilt reports whether a recent lookup has found an image on a node, which has not pulled it, and in no registry.
func (a *Resolver) isBuilt(ctx context.Context, image string) bool {
	return a.local != nil && a.onNodesOnly(imagecopies.Digest(image)) && !a.IsPulled(ctx, image)
}

// declaredVolumes returns the paths that the image of a container declares with VOLUME.
func (a *Resolver) declaredVolumes(ctx context.Context, container *api.ContainerSpec, r Request) (paths []string, isKnown bool) {
	if a.local == nil {
		return nil, false
	}
	image := container.GetImage()
	if here, _, err := a.localImage(ctx, image); err == nil {
		return runtime.DeclaredVolumes(here), true
	}
	paths, isKnown = a.declared.get(image)
	if isKnown {
		return paths, true
	}
	ctx, cancel := context.WithTimeout(ctx, pulledImageTimeout)
	defer cancel()
	digest := imagecopies.Digest(image)
	var found *registry.DistributionInspect
	if digest != "" && !a.onNodesOnly(digest) { // without a digest, the registry has not answered, or must not be asked
		found = a.withConfig(ctx, image, a.loginFor(ctx, r, container, image)())
	}
	if found == nil {
		found, _ = a.imageElsewhere(ctx, image) // nil if no node has built or loaded it
	}
	if found == nil {
		return nil, false
	}
	if digest != "" {
		a.declared.note(image, runtime.DeclaredVolumes(found))
	}
	return runtime.DeclaredVolumes(found), true
}

// withConfig asks the registry for an image, or for one platform of it. It returns nil if that fails.
func (a *Resolver) withConfig(ctx context.Context, image string, auth *registry.AuthConfig) *registry.DistributionInspect {
	found, err := a.distribution(ctx, image, auth)
	if err == nil && found.Descriptor.Annotations[runtime.ManifestAnnotation] != "" {
		found, err = a.distribution(ctx, imagecopies.WithoutTag(image)+"@"+found.Descriptor.Annotations[runtime.ManifestAnnotation], auth)
	}
	if err != nil {
		return nil
	}
	return found
}
