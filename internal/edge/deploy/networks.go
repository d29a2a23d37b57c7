package deploy

import (
	"context"
	"fmt"
	"regexp"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// networks creates the stack's missing networks.
func (p *Deployment) networks(ctx context.Context) error {
	for _, n := range p.stack.Networks {
		name := n.Spec.Name
		have, err := p.existingNetwork(ctx, name)
		if isSettled := n.External || p.kept[objectKey{"network", name}]; err != nil || !isSettled {
			have, err = p.findNetwork(ctx, name) // another client may have created or removed it
		}
		switch {
		case errdefs.IsNotFound(err) && n.External:
			return missingNetwork(name)
		case errdefs.IsNotFound(err):
			if _, err := p.docker.NetworkCreate(ctx, name, n.CreateOptions()); err != nil {
				return fmt.Errorf("create network %s: %w", name, err)
			}
			p.report("created network %s", name)
		case err != nil:
			return fmt.Errorf("find network %s: %w", name, err)
		case n.External && have.Scope != "swarm":
			return fmt.Errorf("network %s exists on this node only: services need a network of the swarm, "+
				"which `docker network create --driver overlay` creates", name)
		case !n.External && have.Labels[stackname.Label] != p.stack.Name:
			return fmt.Errorf("network %s already exists and does not belong to the stack %s: mark it `external: true` in the compose file, "+
				"or choose another name", name, p.stack.Name)
		case !n.External && n.Spec.Labels[netspec.ClosedLabel] == "true" && have.Labels[netspec.ClosedLabel] != "true":
			p.report("network %s exists and is open: the label %s counts only for a new network. To close this one, "+
				"run `skep net policy close %s`", name, netspec.ClosedLabel, name)
		}
	}
	return nil
}

// checkExternalNetworks fails if an external network does not exist. One that lacks a grant may only be invisible, and the
// plan reports it together with the other missing grants.
func (p *Deployment) checkExternalNetworks(ctx context.Context, plan *skepv1.StackPlan) error {
	ungranted := grants.Missing(plan.GetSteps())
	for _, n := range p.stack.Networks {
		if !n.External || ungranted.Has(grants.Network, n.Spec.Name) {
			continue
		}
		if _, err := p.existingNetwork(ctx, n.Spec.Name); errdefs.IsNotFound(err) {
			return missingNetwork(n.Spec.Name)
		}
	}
	return nil
}

// findNetwork returns the network with a name or an ID. It tries a list first, because an inspection makes a manager look
// at all tasks.
func (p *Deployment) findNetwork(ctx context.Context, name string) (network.Network, error) {
	list, err := p.docker.NetworkList(ctx, client.NetworkListOptions{Filters: client.Filters{}.Add("name", "^"+regexp.QuoteMeta(name)+"$")})
	if err == nil && len(list.Items) == 1 && list.Items[0].Name == name {
		return list.Items[0].Network, nil
	}
	found, err := p.docker.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	return found.Network.Network, err
}

func missingNetwork(name string) error {
	return fmt.Errorf("network %s is external in the compose file but does not exist: create it with `docker network create "+
		"--driver overlay %s`", name, name)
}
