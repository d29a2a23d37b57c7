package deploy

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/verdict"
)

// This file moves the routes of services that are no longer in the files. Such a service serves until its successors
// have shown that they run, so no request is lost.

// routeSuccessors returns the keys of the services that take all routes of one that is not in the files, if any do.
func (p *Deployment) routeSuccessors(old swarm.Service) (keys []string) {
	if !p.o.TakesRoutes {
		return nil
	}
	var labels []map[string]string
	for _, s := range p.stack.Services {
		labels = append(labels, s.Spec.Labels)
	}
	for _, i := range routes.Successors(old.Spec.Labels, labels) {
		keys = append(keys, p.stack.Services[i].Key)
	}
	return keys
}

// servesUntilHandover reports whether an obsolete service can run beside the one that takes its routes.
func (p *Deployment) servesUntilHandover(old swarm.Service, successor *readyService) bool {
	return len(p.routeSuccessors(old)) > 0 && !reserves(old) && !successor.gains(mountsAndPorts, mountsAndPorts(old.Spec))
}

// handOverRoutes waits for the successors of some services, and takes the routes from those that Options.Prune does not remove.
func (p *Deployment) handOverRoutes(ctx context.Context, omitted []swarm.Service) error {
	for _, old := range omitted {
		var successors []*watch
		for _, key := range p.routeSuccessors(old) {
			successors = append(successors, p.watch(key, verdict.Success))
		}
		if len(successors) == 0 {
			continue
		}
		if err := followWithin(ctx, p.o.Timeout, p.newFeed(), successors, p.newProgress()); err != nil {
			return fmt.Errorf("%w\nservice %s keeps its routes", err, old.Spec.Name)
		}
		if p.o.Prune {
			continue
		}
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
