package deploy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// withoutDigest handles an image that the registry did not resolve. It fails for an image that is new to the service
// and that this node lacks, if the registry reports that it does not exist, or if no user would see the pull fail.
func (p *Deployment) withoutDigest(ctx context.Context, s *readyService, image string, cause error) error {
	if s.before != nil && isPinned(&s.before.Spec) && keepImage(&s.spec, s.before.Spec) {
		s.unresolved = true
		p.warn(warning.Image, fmt.Sprintf("service %s keeps its current image: the registry did not resolve %s: %v", s.spec.Name, image, cause))
		return nil
	}
	_, invalid := reference.ParseNormalizedNamed(image) // which the plan refuses
	isUnknown, waits := errdefs.IsNotFound(cause), p.isCautious() && invalid == nil
	// A revert must not wait for the end of an outage.
	if waits && !isUnknown && s.before != nil && isPinned(s.before.PreviousSpec) && keepImage(&s.spec, *s.before.PreviousSpec) {
		p.warn(warning.Image, fmt.Sprintf("service %s gets its previous image: the registry did not resolve %s: %v", s.spec.Name, image, cause))
		return nil
	}
	switch {
	case p.o.Force, !isUnknown && (!waits || isResolvedByNodes(s.before, image)), !p.lacksImage(ctx, s, image):
		p.warn(warning.Image, fmt.Sprintf("image %s could not be accessed on a registry to record its digest. "+
			"Each node will access %[1]s independently, possibly leading to different nodes running different versions of the image: %v",
			image, cause))
		return nil
	case waits && p.o.DryRun:
		p.warn(warning.Image, fmt.Sprintf("service %s: the deployment would wait for image %s: %v", s.spec.Name, image, cause))
		return nil
	case isUnknown:
		return postponedError{deployments.ImageUnavailable, fmt.Errorf("service %s: image %s does not exist: %w", s.spec.Name, image, cause)}
	}
	return postponedError{deployments.ImageUnavailable, fmt.Errorf("service %s: image %s is not available: %w", s.spec.Name, image, cause)}
}

// lacksImage reports whether the files name another image for a service than before, and this node does not have it.
func (p *Deployment) lacksImage(ctx context.Context, s *readyService, image string) bool {
	if s.before != nil && s.before.Spec.Labels[compose.LabelImage] == s.spec.Labels[compose.LabelImage] {
		return false
	}
	_, err := p.localImage(ctx, image)
	return err != nil
}

// isResolvedByNodes reports whether a service, which may be nil, has another tag of an image without a digest. The
// managers then probably never reach its registry, and no wait would help.
func isResolvedByNodes(s *swarm.Service, image string) bool {
	if s == nil || s.Spec.TaskTemplate.ContainerSpec == nil || isPinned(&s.Spec) {
		return false
	}
	have, err := reference.ParseNormalizedNamed(s.Spec.TaskTemplate.ContainerSpec.Image)
	if err != nil {
		return false
	}
	want, err := reference.ParseNormalizedNamed(image)
	return err == nil && have.Name() == want.Name()
}

// checkImagesBeforeBuilds fails if a commit has to wait for an image, so that its retries do not repeat the builds.
func (p *Deployment) checkImagesBeforeBuilds(ctx context.Context) error {
	built := map[string]bool{}
	for _, s := range p.stack.Services {
		if p.builds(s) {
			for _, tag := range tagsOf(s) {
				built[tag] = true
			}
		}
	}
	if !p.isCautious() || len(built) == 0 {
		return nil
	}
	var failures []error
	for _, s := range p.stack.Services {
		if built[imageOf(s)] {
			continue
		}
		trial := &readyService{spec: s.Spec}
		if have, err := p.existingService(ctx, s.Spec.Name); err == nil {
			trial.before = &have
		}
		failures = append(failures, p.pinAdopted(ctx, trial))
	}
	return p.explainImages(failures)
}

// explainImages joins the errors of pin, if there are any, and adds the next step.
func (p *Deployment) explainImages(failures []error) error {
	err := errors.Join(failures...)
	switch {
	case err == nil:
		return nil
	case p.o.Unattended:
		return fmt.Errorf("%w\nnothing was changed: correct the name, push the image, or check the registry and its login. "+
			"If only the nodes can reach the registry, run `skep git sync --force %s`", err, p.stack.Name)
	}
	return fmt.Errorf("%w\nnothing was changed: correct the name or push the image. If the nodes have it, use --resolve-image never", err)
}

// isPinned reports whether a spec, which may be nil, has the digest of its image.
func isPinned(spec *swarm.ServiceSpec) bool {
	return spec != nil && spec.TaskTemplate.ContainerSpec != nil && strings.Contains(spec.TaskTemplate.ContainerSpec.Image, "@")
}
