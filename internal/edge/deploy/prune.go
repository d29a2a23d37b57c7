package deploy

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file removes the services that are no longer in the files. Each runs for as long as it can, so that a deployment
// that fails on a dependency has not removed a service whose successor it never created.

// findObsolete returns the services that are not in the files, and notes that Options.Prune removes them, and what the
// others are now.
func (p *Deployment) findObsolete(ctx context.Context) ([]swarm.Service, error) {
	if !p.o.Prune && !p.o.TakesRoutes {
		return nil, nil
	}
	have, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(p.stack.Name)})
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	for _, ready := range p.ready {
		if i := slices.IndexFunc(have.Items, func(s swarm.Service) bool { return s.Spec.Name == ready.spec.Name }); i >= 0 {
			ready.before = new(have.Items[i])
		}
	}
	omitted := slices.DeleteFunc(have.Items, func(s swarm.Service) bool {
		return slices.Contains(p.stack.Inactive, s.Spec.Name) || s.Spec.Labels[workload.RunLabel] != "" ||
			slices.ContainsFunc(p.stack.Services, func(w compose.Service) bool { return w.Spec.Name == s.Spec.Name })
	})
	if p.o.Prune {
		p.obsolete = omitted
	}
	return omitted, nil
}

// replace deploys a service after removing the obsolete ones that it takes over from. If the swarm denies it, which the
// plan did not, other obsolete services use the quota that it needs.
func (p *Deployment) replace(ctx context.Context, s compose.Service) (id string, err error) {
	replaced := func(old swarm.Service) bool {
		takesOver := p.successor(old) == s.Key || p.ready[s.Key].gains(exclusive, exclusive(old.Spec))
		return takesOver && !p.servesUntilHandover(old, p.ready[s.Key])
	}
	if err := p.prune(ctx, replaced); err != nil {
		return "", err
	}
	for {
		id, err = p.service(ctx, s)
		if !errdefs.IsPermissionDenied(err) || len(p.obsolete) == 0 {
			return id, err
		}
		if err := p.makeRoom(ctx); err != nil {
			return "", err
		}
	}
}

// reserves reports whether a service reserves resources of its nodes.
func reserves(s swarm.Service) bool {
	r := s.Spec.TaskTemplate.Resources
	return r != nil && r.Reservations != nil &&
		(r.Reservations.NanoCPUs > 0 || r.Reservations.MemoryBytes > 0 || len(r.Reservations.GenericResources) > 0)
}

// makeRoom removes the obsolete services that no other replaces, or else all.
func (p *Deployment) makeRoom(ctx context.Context) error {
	if final := func(old swarm.Service) bool { return p.successor(old) == "" }; slices.ContainsFunc(p.obsolete, final) {
		return p.prune(ctx, final)
	}
	return p.pruneAll(ctx)
}

// successor returns the key of the first service that takes over a writable mount, a port or a route of an obsolete one,
// or else its program. It returns "" if none does.
func (p *Deployment) successor(old swarm.Service) string {
	for _, of := range []func(swarm.ServiceSpec) []string{exclusive, program} {
		for _, s := range p.stack.Services {
			if p.ready[s.Key].gains(of, of(old.Spec)) {
				return s.Key
			}
		}
	}
	return ""
}

// gains reports whether the deployment gives a service one of the listed things, as a function describes them.
func (r *readyService) gains(of func(swarm.ServiceSpec) []string, list []string) bool {
	return slices.ContainsFunc(of(r.spec), func(thing string) bool {
		return slices.Contains(list, thing) && (r.before == nil || !slices.Contains(of(r.before.Spec), thing))
	})
}

// program describes what a service runs.
func program(spec swarm.ServiceSpec) []string {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return nil
	}
	return []string{fmt.Sprintf("%s %q %q", imagecopies.WithoutTag(c.Image), c.Command, c.Args)}
}

// exclusive describes what two services may be unable to have at once: writable mounts, ports and routes.
func exclusive(spec swarm.ServiceSpec) []string {
	list := mountsAndPorts(spec)
	https, _ := routes.Parse(spec.Labels) // invalid labels have no routes
	for _, route := range https.Routes {
		list = append(list, "route "+routes.Address(route))
	}
	return list
}

func mountsAndPorts(spec swarm.ServiceSpec) (list []string) {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		for _, m := range c.Mounts {
			if m.Source != "" && !m.ReadOnly && !strings.HasSuffix(m.Source, ".sock") {
				list = append(list, "mount "+path.Clean(m.Source))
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
	return list
}

func (p *Deployment) pruneAll(ctx context.Context) error {
	return p.prune(ctx, func(swarm.Service) bool { return true })
}

// prune removes the obsolete services that match.
func (p *Deployment) prune(ctx context.Context, match func(swarm.Service) bool) error {
	for _, s := range slices.Clone(p.obsolete) {
		if !match(s) {
			continue
		}
		if _, err := p.docker.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove service %s: %w", s.Spec.Name, err)
		}
		p.obsolete = slices.DeleteFunc(p.obsolete, func(o swarm.Service) bool { return o.ID == s.ID })
		p.pruned = append(p.pruned, s.Spec.Name)
		p.report("removed service %s", s.Spec.Name)
	}
	return nil
}

// afterPruning says which services a failed deployment has removed, and which it has left.
func (p *Deployment) afterPruning(err error) error {
	for _, s := range p.obsolete {
		p.warn(warning.ServiceLeft, fmt.Sprintf("note: service %s was not removed, because the deployment failed", s.Spec.Name))
	}
	if len(p.pruned) == 0 {
		return err
	}
	return fmt.Errorf("%w\nthe deployment has already removed %s: `skep rollback %s` undoes that, and with --jobs also for jobs",
		err, strings.Join(p.pruned, ", "), p.stack.Name)
}
