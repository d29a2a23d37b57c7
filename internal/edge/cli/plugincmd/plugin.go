// Package plugincmd implements `skep plugin`, which installs Docker's plugins on all nodes. Each plugin is a global
// service with the runtime "plugin". The commands keep no state between runs.
package plugincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Command returns `skep plugin`.
func Command(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "plugin",
		Short: "Install Docker's volume, log, secret and CSI plugins on all nodes",
		Long: `Install Docker's managed plugins on all nodes, including those that join later. Only admins can change
plugins, and the swarm must allow them first: skep allow plugins. To install a plugin on one node, use
docker plugin.`,
		Example: `  skep plugin add grafana/loki-docker-driver:3.2.1 --alias loki
  skep plugin ls`,
	}
	c.AddCommand(addCommand(a), lsCommand(a), rmCommand(a), upgradeCommand(a))
	return c
}

func ofPlugins() client.Filters { return client.Filters{}.Add("runtime", string(swarm.RuntimePlugin)) }

// nameOf returns the name of a service's plugin on the nodes.
func nameOf(s swarm.Service) string {
	p := s.Spec.TaskTemplate.PluginSpec
	if p == nil {
		return s.Spec.Name
	}
	name, _ := imagespec.PluginName(cmp.Or(p.Name, p.Remote)) // it is invalid only if it is redacted
	return cmp.Or(name, s.Spec.Name)
}

// find returns the service of a plugin.
func find(ctx context.Context, d *client.Client, plugin string) (swarm.Service, error) {
	name, err := imagespec.PluginName(plugin)
	if err != nil {
		return swarm.Service{}, err
	}
	list, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: ofPlugins()})
	if err != nil {
		return swarm.Service{}, fmt.Errorf("list plugins: %w", err)
	}
	for _, s := range list.Items {
		if nameOf(s) == name {
			return s, nil
		}
	}
	return swarm.Service{}, fmt.Errorf("the swarm has no plugin %s: see `skep plugin ls`", name)
}
