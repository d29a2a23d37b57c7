package adopt

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file keeps the names of containers resolvable.

// mentions reports whether the environment or the command of a container has a host name.
func (c *dockerContainer) mentions(name string) bool {
	word := regexp.MustCompile(`(^|[^\w.-])` + regexp.QuoteMeta(name) + `($|[^\w.-])`)
	return slices.ContainsFunc(slices.Concat(c.Config.Env, c.Config.Entrypoint, c.Config.Cmd), word.MatchString)
}

// planName makes the name of a container an alias of its service, in each network in which it resolves.
func (a *Adoption) planName(ctx context.Context, p *project, s compose.Service, c *dockerContainer) error {
	name := c.name()
	for _, attachment := range s.Spec.TaskTemplate.Networks {
		network := attachment.Target
		if !slices.Contains(sharedNetworks(c), network) || name == s.Spec.Name || slices.Contains(attachment.Aliases, name) {
			continue
		}
		if !slices.Contains(deploy.ContainerNames(p.name, s), name) { // as for a second replica
			a.reportLostName(s, c, network, fmt.Sprintf("add `aliases: [%s]` to its network %s", name, network))
			continue
		}
		owner, err := a.ownerOfName(ctx, network, name, s)
		if err != nil {
			return err
		}
		if owner != "" {
			a.reportLostName(s, c, network, fmt.Sprintf("%s is a name of %s in network %s, so use %s instead", name, owner, network, s.Spec.Name))
		} else {
			p.aliases = append(p.aliases, &skepv1.ImportedAlias{Service: s.Key, Network: network, Name: name})
		}
	}
	return nil
}

// reportLostName reports that the name of a container will not lead to its service in a network.
func (a *Adoption) reportLostName(s compose.Service, c *dockerContainer, network, advice string) {
	namesIt := func(other *dockerContainer) bool {
		return other != c && a.moves(other) && slices.Contains(sharedNetworks(other), network) && other.mentions(c.name())
	}
	if i := slices.IndexFunc(a.all, namesIt); i >= 0 {
		a.add(takeover.Waits, "service", s.Key, "container %s names its container, which Skep does not resolve: %s", a.all[i].name(), advice)
	} else {
		a.add(takeover.Yours, "service", s.Key, "if a configuration file names its container: %s", advice)
	}
}

// ownerOfName returns the service or container of Skep, other than s, that has a name in a network, or "".
func (a *Adoption) ownerOfName(ctx context.Context, network, name string, s compose.Service) (string, error) {
	found, err := a.node.API.NetworkInspect(ctx, network, client.NetworkInspectOptions{})
	if errdefs.IsNotFound(err) {
		return "", nil
	} else if err != nil {
		return "", fmt.Errorf("inspect Skep's network %s: %w", network, err)
	}
	isName := func(other string) bool { return strings.EqualFold(other, name) }
	for _, endpoint := range found.Network.Containers {
		if isName(endpoint.Name) {
			return "a container of Skep", nil
		}
	}
	services, err := a.node.API.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return "", fmt.Errorf("list Skep's services: %w", err)
	}
	for _, other := range services.Items {
		hasName := func(n swarm.NetworkAttachmentConfig) bool {
			return n.Target == found.Network.ID && (isName(other.Spec.Name) || slices.ContainsFunc(n.Aliases, isName))
		}
		if other.Spec.Name != s.Spec.Name && slices.ContainsFunc(other.Spec.TaskTemplate.Networks, hasName) {
			return "service " + other.Spec.Name, nil
		}
	}
	return "", nil
}
