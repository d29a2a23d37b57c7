package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// noDigest is the value of labels.AdoptedImage for an image that has been in no registry.
const noDigest = "local"

// writesData reports whether a service may write files that outlive its tasks.
func writesData(spec swarm.ServiceSpec) bool {
	return slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Mounts, func(m mount.Mount) bool {
		return !m.ReadOnly && (isNamedVolume(m) || m.Type == mount.TypeBind && hostpath.MayHoldData(m.Source))
	})
}

// pinAdopted is pin for a service that may still have the image with which it was adopted. Compose does not look for newer
// images, so the tag of a database may mean another major version by now.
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

// keepsAdoptedImage gives a service its current image if that is what its tag means, or if it writes data. digests are
// those that the image has had in registries, since its copy has another.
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
	if !slices.Contains(digests, found.Descriptor.Digest.String()) {
		if !writesData(s.spec) || how == ResolveAlways {
			return false
		}
		p.warn(warning.Note, fmt.Sprintf("note: service %s keeps the image that it had on Docker, because it writes data. The registry has "+
			"another %s: change the line to a version, or deploy with --resolve-image always", s.spec.Name, image))
	}
	return keepImage(&s.spec, s.before.Spec)
}
