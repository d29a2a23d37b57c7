package deploy

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// ContainerNames returns the names that Compose may give the first container of a service: the one in the files, or
// those that its current and its first major version generate.
func ContainerNames(project string, s compose.Service) []string {
	if s.ContainerName != "" {
		return []string{s.ContainerName}
	}
	return []string{project + "-" + s.Key + "-1", project + "_" + s.Key + "_1"}
}

// keepAliases gives an adopted service the name of its container. Only the import adds one to a network; a later
// deployment keeps it there.
func (p *Deployment) keepAliases(ctx context.Context, s compose.Service, ready *readyService) {
	if p.o.Adopt == nil && p.imported == nil && ready.labelBefore(labels.Adopted) == "" {
		return
	}
	recorded := p.imported.GetAliases()
	if p.o.Adopt != nil {
		recorded = p.o.Adopt.Aliases
	}
	networks := slices.Clone(ready.spec.TaskTemplate.Networks)
	for i, n := range networks {
		for _, name := range ContainerNames(p.stack.Name, s) {
			isImported := ready.before == nil && slices.ContainsFunc(recorded, func(a *skepv1.ImportedAlias) bool {
				return a.GetService() == s.Key && a.GetNetwork() == n.Target && a.GetName() == name
			})
			if !slices.Contains(n.Aliases, name) && (isImported || p.hasAlias(ctx, ready.before, n.Target, name)) {
				networks[i].Aliases = append(slices.Clone(networks[i].Aliases), name)
			}
		}
	}
	ready.spec.TaskTemplate.Networks = networks
}

// hasAlias reports whether a deployed service, which may be nil, has an alias in a network.
func (p *Deployment) hasAlias(ctx context.Context, service *swarm.Service, network, alias string) bool {
	if service == nil {
		return false
	}
	return slices.ContainsFunc(service.Spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool {
		if !slices.Contains(n.Aliases, alias) {
			return false
		}
		found, _ := p.existingNetwork(ctx, network) // the deployment of the networks reports an error
		return n.Target == found.ID
	})
}
