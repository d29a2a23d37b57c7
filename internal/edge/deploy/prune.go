package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/copies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file removes the services that are no longer in the files. Each runs for as long as it can, so that a deployment
// that fails on a dependency has not removed a service whose successor it never created.

// findObsolete lists the services that Options.Prune removes.
func (p *Deployment) findObsolete(ctx context.Context) error {
	have, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(p.stack.Name)})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	p.obsolete = slices.DeleteFunc(have.Items, func(s swarm.Service) bool {
		return slices.Contains(p.stack.Inactive, s.Spec.Name) || s.Spec.Labels[model.RunLabel] != "" ||
			slices.ContainsFunc(p.stack.Services, func(w compose.Service) bool { return w.Spec.Name == s.Spec.Name })
	})
	return nil
}

// replace deploys a service after removing the obsolete ones that it takes over from. If the swarm refuses it, which the
// plan did not, other obsolete services may be the reason, as by using the stack's quota.
func (p *Deployment) replace(ctx context.Context, s compose.Service) (id string, err error) {
	ready := p.ready[s.Key]
	if err := p.prune(ctx, func(old swarm.ServiceSpec) bool { return ready.takesOver(old) }); err != nil {
		return "", err
	}
	id, err = p.service(ctx, s)
	if err == nil || len(p.obsolete) == 0 || Transient(err) || errors.Is(err, errPlanOutdated) {
		return id, err
	}
	if err := p.pruneAll(ctx); err != nil {
		return "", err
	}
	return p.service(ctx, s)
}

// takesOver reports whether deploying a service makes it use something that another one has.
func (r *readyService) takesOver(old swarm.ServiceSpec) bool {
	taken := exclusive(old)
	if r.before != nil {
		had := exclusive(r.before.Spec)
		taken = slices.DeleteFunc(taken, func(c string) bool { return slices.Contains(had, c) })
	}
	return slices.ContainsFunc(exclusive(r.spec), func(c string) bool { return slices.Contains(taken, c) })
}

// exclusive describes what two services may be unable to have at once: a program, writable mounts, ports and routes.
func exclusive(spec swarm.ServiceSpec) (list []string) {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		list = append(list, fmt.Sprintf("program %s %q %q", copies.WithoutTag(c.Image), c.Command, c.Args))
		for _, m := range c.Mounts {
			if m.Source != "" && !m.ReadOnly && !strings.HasSuffix(m.Source, ".sock") {
				list = append(list, "mount "+m.Source)
			}
		}
	}
	if spec.EndpointSpec != nil {
		for _, port := range spec.EndpointSpec.Ports {
			if port.PublishedPort != 0 {
				list = append(list, fmt.Sprint("port ", port.PublishedPort))
			}
		}
	}
	https, _ := routes.Parse(spec.Labels) // invalid labels have no routes
	for _, route := range https.Routes {
		list = append(list, "route "+routes.Address(route))
	}
	return list
}

func (p *Deployment) pruneAll(ctx context.Context) error {
	return p.prune(ctx, func(swarm.ServiceSpec) bool { return true })
}

// prune removes the obsolete services that match.
func (p *Deployment) prune(ctx context.Context, match func(swarm.ServiceSpec) bool) error {
	for _, s := range slices.Clone(p.obsolete) {
		if !match(s.Spec) {
			continue
		}
		if _, err := p.docker.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove service %s: %w", s.Spec.Name, err)
		}
		p.obsolete = slices.DeleteFunc(p.obsolete, func(o swarm.Service) bool { return o.ID == s.ID })
		p.report("removed service %s", s.Spec.Name)
	}
	return nil
}
