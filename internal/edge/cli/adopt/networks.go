package adopt

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// newNetwork is a network that is external to a project, and that Skep lacks.
type newNetwork struct {
	name    string
	options client.NetworkCreateOptions
}

// sharedNetworks returns the names of the networks in which a container can reach others by name.
func sharedNetworks(c *dockerContainer) []string {
	if c.NetworkSettings == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.NetworkSettings.Networks)), func(name string) bool {
		return name == "bridge" || name == "host" || name == "none"
	})
}

func (a *Adoption) planNetworks(ctx context.Context) error {
	for _, p := range a.projects {
		for _, s := range p.adopted() {
			for _, c := range p.services[s.Key] {
				a.checkAttachments(p, s, c)
				if err := a.planName(ctx, p, s, c); err != nil {
					return err
				}
			}
		}
		if p.stack == nil {
			continue
		}
		for _, n := range p.stack.Networks {
			if err := a.planExternal(ctx, n); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkAttachments finds the containers that would stay behind in a container's networks, which do not reach Skep's.
func (a *Adoption) checkAttachments(p *project, s compose.Service, c *dockerContainer) {
	for _, name := range sharedNetworks(c) {
		if !attaches(s, name) {
			a.differs(p, s, "network, "+name+",")
		}
		for _, other := range a.all {
			if other.active() && !a.moves(other) && slices.Contains(sharedNetworks(other), name) {
				a.add(takeover.Waits, "network", name, "container %s is in it too, and could no longer reach the project: %s",
					other.name(), a.howToMove(other))
			}
		}
	}
}

func attaches(s compose.Service, network string) bool {
	for _, attachment := range s.Spec.TaskTemplate.Networks {
		if attachment.Target == network {
			return true
		}
	}
	return false
}

// planExternal plans to create an external network: as another of the projects defines it, or else as an attachable
// overlay.
func (a *Adoption) planExternal(ctx context.Context, n compose.Network) error {
	name := n.Spec.Name
	if !n.External || slices.ContainsFunc(a.networks, func(planned newNetwork) bool { return planned.name == name }) {
		return nil
	}
	if _, err := a.node.API.NetworkInspect(ctx, name, client.NetworkInspectOptions{}); !errdefs.IsNotFound(err) {
		return err
	}
	there, err := a.docker.API.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	if err != nil {
		return fmt.Errorf("inspect Docker's network %s: %w", name, err)
	}
	if driver := there.Network.Driver; driver != "bridge" && driver != "overlay" {
		a.add(takeover.Waits, "network", name, "it has the driver %s: create it on Skep yourself", driver)
		return nil
	}
	options := client.NetworkCreateOptions{Driver: "overlay", Attachable: true, Internal: there.Network.Internal}
	for _, p := range a.projects {
		for i := 0; p.stack != nil && i < len(p.stack.Networks); i++ {
			if own := p.stack.Networks[i]; !own.External && own.Spec.Name == name {
				options = own.CreateOptions()
			}
		}
	}
	a.networks = append(a.networks, newNetwork{name, options})
	a.add(takeover.Copy, "network", name, "as an overlay network, with other addresses")
	return nil
}

func (a *Adoption) createNetworks(ctx context.Context) error {
	for _, n := range a.networks {
		if _, err := a.node.API.NetworkCreate(ctx, n.name, n.options); err != nil {
			return fmt.Errorf("create network %s: %w", n.name, err)
		}
		a.o.Say("created network %s", n.name)
	}
	return nil
}
