package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file decides for each service whether the deployment asks the registry for its image.

// resolution returns the Resolve of a service: a build comes first, then the options, then its pull_policy. ResolveAuto
// then means that nothing asks for or against a newer image.
func (p *Deployment) resolution(ctx context.Context, spec swarm.ServiceSpec) Resolve {
	image := WithTag(spec.TaskTemplate.ContainerSpec.Image)
	switch {
	case slices.Contains(p.built, image):
		return ResolveNever
	case p.o.Resolve != ResolveAuto:
		return p.o.Resolve
	case p.o.LoadImages != nil:
		if _, err := p.localImage(ctx, image); err == nil {
			return ResolveNever
		}
	}
	policy := p.pullPolicy(spec.Name)
	switch policy.Mode {
	case compose.PullDefault:
	case compose.PullNever:
		return ResolveNever
	case compose.PullMissing:
		if _, ok := p.serviceWith(ctx, spec.Name, image); ok {
			return ResolveChanged
		}
	case compose.PullRefresh:
		if policy.After <= 0 {
			return ResolveAlways
		}
		if have, ok := p.serviceWith(ctx, spec.Name, image); ok && time.Since(p.imageChangedAt(ctx, have.ID)) < policy.After {
			return ResolveChanged
		}
		return ResolveAlways
	}
	return ResolveAuto
}

func (p *Deployment) pullPolicy(service string) compose.PullPolicy {
	for _, s := range p.stack.Services {
		if s.Spec.Name == service {
			return s.Pull
		}
	}
	return compose.PullPolicy{}
}

// allowMovedLatest removes the swarm's question about a moved tag latest, if an option or a pull_policy has answered it.
func (p *Deployment) allowMovedLatest(step *skepv1.PlannedStep) {
	all := warning.OfStep(step)
	isMoved := func(w warning.Warning) bool { return w.Code == warning.LatestMoved }
	isAnswered := p.o.Resolve != ResolveAuto || p.pullPolicy(step.GetName()).Mode != compose.PullDefault
	if isAnswered && slices.ContainsFunc(all, isMoved) {
		p.muted = append(p.muted, warning.Texts(warning.Filter(all, isMoved))...)
		step.Warnings, step.WarningDetails = nil, nil
		warning.AddToStep(step, slices.DeleteFunc(all, isMoved))
	}
}

// serviceWith returns a service if it exists, and no other client has given it another tag than that of image.
func (p *Deployment) serviceWith(ctx context.Context, name, image string) (swarm.Service, bool) {
	have, err := p.existingService(ctx, name)
	return have, err == nil && hasTag(have.Spec, image)
}

// hasTag reports whether a spec has an image, with any digest.
func hasTag(spec swarm.ServiceSpec, image string) bool {
	return spec.TaskTemplate.ContainerSpec != nil && tagOf(spec.TaskTemplate.ContainerSpec.Image) == tagOf(image)
}

// tagOf returns an image's name and tag, without its digest.
func tagOf(image string) string {
	name, _, _ := strings.Cut(image, "@")
	return WithTag(name)
}

// imageChangedAt returns when a service got its image, or the zero time if its history does not reach back that far.
func (p *Deployment) imageChangedAt(ctx context.Context, id string) time.Time {
	history, _ := lookup(p, objectKey{"history", id}, func() (*skepv1.ListRevisionsResponse, error) { // without it, the image is due
		return p.skep.ServiceHistory(ctx, &skepv1.ListRevisionsRequest{ServiceId: id})
	})
	for _, r := range history.GetRevisions() {
		if r.GetNumber() == 1 || slices.ContainsFunc(r.GetChanges(), isImageChange) {
			return r.GetAt().AsTime()
		}
	}
	return time.Time{}
}

// noteNever says that `pull_policy: never` does not bind the nodes, if a service gets an image that this node lacks.
func (p *Deployment) noteNever(ctx context.Context, s *readyService, image string) {
	if p.pullPolicy(s.spec.Name).Mode == compose.PullNever && !slices.Contains(p.built, image) && p.lacksImage(ctx, s, image) {
		p.warn(warning.Note, fmt.Sprintf("note: service %s: unless a node has built or loaded %s, the nodes pull it despite "+
			"`pull_policy: never`", s.spec.Name, image))
	}
}
