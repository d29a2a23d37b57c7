package servicecmd

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// serviceOrStack is what an argument of a command names.
type serviceOrStack struct {
	// services is empty if the name was not resolved. A request for a service of that name then says why.
	services []swarm.Service
	isStack  bool
}

// resolve looks for a service with a name or ID, then for a stack, and then for the prefix of an ID.
func resolve(ctx context.Context, d *client.Client, name string, concurrency int) (found serviceOrStack, err error) {
	var (
		one     client.ServiceInspectResult
		members client.ServiceListResult
		oneErr  error
	)
	parallel.Do(concurrency,
		func() { one, oneErr = d.ServiceInspect(ctx, name, client.ServiceInspectOptions{}) },
		func() {
			members, err = d.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(name)})
		})
	if oneErr == nil {
		found.services = []swarm.Service{one.Service}
	}
	isExact := oneErr == nil && (one.Service.Spec.Name == name || one.Service.ID == name)
	// A short name of a stack can also be an ambiguous prefix.
	isUnknown := oneErr != nil && !errdefs.IsNotFound(oneErr) && !errdefs.IsInvalidArgument(oneErr)
	switch {
	case isExact || isUnknown:
		return found, nil
	case err != nil:
		return found, fmt.Errorf("list the services of stack %s: %w", name, err)
	case len(members.Items) > 0:
		return serviceOrStack{services: members.Items, isStack: true}, nil
	}
	return found, nil
}

// isStack reports whether a name is a stack's and no service's.
func isStack(ctx context.Context, a *cmdutil.App, name string) (bool, error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return false, err
	}
	found, err := resolve(ctx, d, name, a.Concurrency())
	return found.isStack, err
}
