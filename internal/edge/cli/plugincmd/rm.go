package plugincmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/plugin"
)

func rmCommand(a *cmdutil.App) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "rm PLUGIN...",
		Short: "Remove plugins from all nodes",
		Long: `Remove plugins from all nodes. A plugin that a service, a secret or a cluster volume names as its driver is
refused. Each node keeps the plugin for as long as it has one of its volumes, or a container that logs to it.`,
		Example: `  skep plugin rm loki`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			for _, name := range given {
				s, err := find(c.Context(), d, name)
				if err == nil && !force {
					err = checkUnused(c.Context(), d, nameOf(s))
				}
				if err != nil {
					return err
				}
				if _, err := d.ServiceRemove(c.Context(), s.ID, client.ServiceRemoveOptions{}); err != nil {
					return fmt.Errorf("remove plugin %s: %w", name, err)
				}
				a.Infof("removed plugin %s", nameOf(s))
			}
			return nil
		},
	}
	c.Flags().BoolVarP(&force, "force", "f", false, "also remove a plugin that is in use")
	return c
}

// checkUnused returns an error that names the services, secrets and cluster volumes whose driver a plugin is.
func checkUnused(ctx context.Context, d *client.Client, name string) error {
	services, err := d.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	secrets, err := d.SecretList(ctx, client.SecretListOptions{})
	if err != nil {
		return fmt.Errorf("list secrets: %w", err)
	}
	volumes, err := d.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	is := func(driver *swarm.Driver) bool { return driver != nil && plugin.SameName(driver.Name, name) }
	mounts := func(m mount.Mount) bool {
		return m.VolumeOptions != nil && is((*swarm.Driver)(m.VolumeOptions.DriverConfig))
	}
	var users []string
	for _, s := range services.Items {
		if t := s.Spec.TaskTemplate; is(t.LogDriver) || t.ContainerSpec != nil && slices.ContainsFunc(t.ContainerSpec.Mounts, mounts) {
			users = append(users, "service "+s.Spec.Name)
		}
	}
	for _, s := range secrets.Items {
		if is(s.Spec.Driver) {
			users = append(users, "secret "+s.Spec.Name)
		}
	}
	for _, v := range volumes.Items {
		if v.ClusterVolume != nil && plugin.SameName(v.Driver, name) {
			users = append(users, "cluster volume "+v.Name)
		}
	}
	if len(users) > 0 {
		return fmt.Errorf("plugin %s is used by %s: change or remove them first, or use --force", name, phrase.Few(users))
	}
	return nil
}
