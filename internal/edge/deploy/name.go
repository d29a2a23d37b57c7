package deploy

import (
	"context"
	"fmt"

	"github.com/moby/moby/client"
)

// CheckFormerName fails if the stack exists only under the name that Skep derived before it read COMPOSE_PROJECT_NAME and
// COMPOSE_FILE. A second stack would start with empty volumes. Call it before Prepare.
func (p *Deployment) CheckFormerName(ctx context.Context) error {
	name, former := p.stack.Name, p.stack.FormerName
	if former == "" {
		return nil
	}
	current, err := p.deployedServices(ctx)
	if err != nil || len(current) > 0 {
		return err
	}
	old, err := p.docker.ServiceList(ctx, client.ServiceListOptions{Filters: StackFilter(former)})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	if len(old.Items) == 0 {
		return nil
	}
	//nolint:staticcheck // a name
	return fmt.Errorf("Compose calls this project %s (see COMPOSE_PROJECT_NAME and COMPOSE_FILE), but the swarm has only the stack %s, "+
		"which is its name without those variables. Nothing was changed\n"+
		"use --name %s to update that stack, or --name %s to create a second one with empty volumes", name, former, former, name)
}
