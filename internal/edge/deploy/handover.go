package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/routes"
)

// This file moves the routes of services that are no longer in the files. Such a service serves until its successors
// have shown that they run, so no request is lost.

// hasRouteSuccessors reports whether the services of the deployment take all routes of one that is not in the files.
func (p *Deployment) hasRouteSuccessors(old swarm.Service) bool {
	var labels []map[string]string
	for _, s := range p.stack.Services {
		labels = append(labels, s.Spec.Labels)
	}
	return p.o.TakesRoutes && routes.AreTaken(old.Spec.Labels, labels)
}

// servesUntilHandover reports whether an obsolete service can run beside the one that takes its routes.
func (p *Deployment) servesUntilHandover(old swarm.Service, successor *readyService) bool {
	return p.hasRouteSuccessors(old) && !reserves(old) && !successor.gains(mountsAndPorts, mountsAndPorts(old.Spec))
}

// handOverRoutes takes the routes from the services that have successors, unless Options.Prune removes them anyway. It
// first waits for all rollouts, because the rollback after a failure could not return the routes.
func (p *Deployment) handOverRoutes(ctx context.Context, omitted []swarm.Service) error {
	omitted = slices.DeleteFunc(slices.Clone(omitted), func(old swarm.Service) bool { return !p.hasRouteSuccessors(old) })
	if len(omitted) == 0 {
		return nil
	}
	if err := followWithin(ctx, p.o.Timeout, p.newFeed(), p.watches(), p.newProgress()); err != nil {
		return fmt.Errorf("%w\nservice %s keeps its routes", err, omitted[0].Spec.Name)
	}
	if p.o.Prune {
		return nil
	}
	for _, old := range omitted {
		if err := RetryConflict(ctx, func() error { return p.removeRoutes(ctx, old.ID) }); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("take the routes of service %s: %w", old.Spec.Name, err)
		}
		p.report("moved the routes of service %s", old.Spec.Name)
	}
	return nil
}

func (p *Deployment) removeRoutes(ctx context.Context, id string) error {
	have, err := p.docker.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	routes.DeleteLabels(have.Service.Spec.Labels)
	_, err = p.docker.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{
		Version: have.Service.Version, Spec: have.Service.Spec, RegistryAuthFrom: swarm.RegistryAuthFromSpec,
	})
	return err
}
