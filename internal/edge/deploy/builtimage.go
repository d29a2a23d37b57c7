package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file protects an image that an earlier deployment has built from the registry's image of the same name.

// buildableImages returns the images that --build builds for a stack.
func buildableImages(stack *compose.Stack) (images []string) {
	for _, s := range stack.Services {
		if s.Build != nil {
			images = append(images, tagsOf(s)...)
		}
	}
	return images
}

// keepBuilt gives a service the built image that it has, in place of the registry's, and reports whether it did. A
// service that is new to an image gets the built one of the stack's others. If the files no longer build the image, or
// how asks for the registry's, it only says that the built one is replaced.
func (p *Deployment) keepBuilt(
	ctx context.Context, s *readyService, image string, found client.DistributionInspectResult, how Resolve,
) bool {
	isBuilt := func(have swarm.Service) bool {
		// The copy of an image that Docker has pulled is in no registry either.
		adopted := have.Spec.Labels[labels.AdoptedImage]
		if !isPinned(&have.Spec) || !hasTag(have.Spec, image) || adopted != "" && adopted != noDigest {
			return false
		}
		running := have.Spec.TaskTemplate.ContainerSpec.Image
		if running == withDigest(image, found.Descriptor.Digest) {
			return false
		}
		located, err := p.registryImage(ctx, running, s.auth)
		return err == nil && isOnNodesOnly(located)
	}
	if isOnNodesOnly(found) || image != tagOf(image) {
		return false
	}
	keeps := how != ResolveAlways && slices.Contains(p.buildable, image)
	var holders []swarm.Service
	if s.before != nil && hasTag(s.before.Spec, image) {
		holders = []swarm.Service{*s.before}
	} else if keeps {
		holders, _ = p.deployedServices(ctx) // the inspection of the service reports an error
	}
	i := slices.IndexFunc(holders, isBuilt)
	if i < 0 {
		return false
	}
	if !keeps {
		p.warn(warning.Note, fmt.Sprintf("note: the registry's image %s replaces the one that was built or loaded on a node", image))
		return false
	}
	advice := "deploy with --build to build it again, or with --resolve-image always to use the registry's"
	if p.o.Unattended || p.o.NoBuild {
		advice = "set `pull_policy: always` to use the registry's"
	}
	p.warn(warning.Note, fmt.Sprintf("note: keeping the image %s that was built on a node: %s", image, advice))
	takeImage(&s.spec, holders[i].Spec)
	return true
}

func isOnNodesOnly(found client.DistributionInspectResult) bool {
	return found.Descriptor.Annotations[skepclient.OnNodesOnlyAnnotation] != ""
}
