package deploy

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// noDigest is the value of labels.AdoptedImage for an image that has been in no registry.
const noDigest = "local"

// pinAdopted is pin for a service that may still have the image with which it was adopted.
func (p *Deployment) pinAdopted(ctx context.Context, s *readyService) error {
	digests := s.labelBefore(labels.AdoptedImage)
	if digests == "" {
		return p.pin(ctx, s)
	}
	if !p.keepsAdoptedImage(ctx, s, strings.Split(digests, ",")) {
		if err := p.pin(ctx, s); err != nil {
			return err
		}
	}
	if s.spec.TaskTemplate.ContainerSpec.Image == s.before.Spec.TaskTemplate.ContainerSpec.Image {
		setLabel(&s.spec, labels.AdoptedImage, digests)
	}
	return nil
}

// keepsAdoptedImage gives a service its current image if that is what its tag means. digests are those that
// the image has had in registries, since its copy has another.
func (p *Deployment) keepsAdoptedImage(ctx context.Context, s *readyService, digests []string) bool {
	image := WithTag(s.spec.TaskTemplate.ContainerSpec.Image)
	sameLine := s.labelBefore(compose.LabelImage) == s.spec.Labels[compose.LabelImage]
	how := p.resolution(ctx, s.spec)
	if !sameLine || how == ResolveNever || how == ResolveChanged {
		return false
	}
	found, err := p.registryImage(ctx, image, s.auth)
	if err != nil { // as for an image that was built by hand, and may have been loaded again
		return p.runs(ctx, image, s.before.Spec) && keepImage(&s.spec, s.before.Spec)
	}
	return slices.Contains(digests, found.Descriptor.Digest.String()) && keepImage(&s.spec, s.before.Spec)
}
