package swarmcmd

import (
	"context"
	"maps"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func nameCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "name [NAME]",
		Short: "Show or set the name of the swarm",
		Long: `Show the name of the swarm, or set it. skep status and the web UI show the name, so that production and
staging look different. It has up to 40 letters, digits, dots, hyphens and underscores. An empty name
removes it. Only admins can set the name.`,
		Example: `  skep name
  skep name production`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) > 0 && given[0] != "" {
				if err := model.CheckSwarmName(given[0]); err != nil {
					return err
				}
			}
			var name string
			err := deploy.RetryConflict(c.Context(), func() (err error) {
				name, err = swarmName(c.Context(), a, given)
				return err
			})
			switch {
			case err != nil:
				return err
			case a.JSON:
				return a.PrintJSON(map[string]string{"name": name})
			case name == "":
				a.Infof("the swarm has no name: set one with `skep name NAME`")
			default:
				a.Infof("%s", name)
			}
			return nil
		},
	}
}

// swarmName returns the swarm's name, after setting it if one is given.
func swarmName(ctx context.Context, a *cmdutil.App, given []string) (string, error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return "", err
	}
	s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
	spec := s.Swarm.Spec
	if err != nil || len(given) == 0 {
		return spec.Labels[model.SwarmNameLabel], err
	}
	spec.Labels = map[string]string{}
	maps.Copy(spec.Labels, s.Swarm.Spec.Labels)
	spec.Labels[model.SwarmNameLabel] = given[0]
	if given[0] == "" {
		delete(spec.Labels, model.SwarmNameLabel)
	}
	_, err = d.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Swarm.Version, Spec: spec})
	return given[0], err
}
