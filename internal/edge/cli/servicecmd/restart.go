package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// RestartCommand returns `skep restart`. Without arguments it runs daemon, which restarts a node's daemon and has its
// flags.
func RestartCommand(a *cmdutil.App, daemon *cobra.Command) *cobra.Command {
	var detach bool
	c := &cobra.Command{
		Use:   "restart [SERVICE…]",
		Short: "Restart the tasks of services, or this node's daemon",
		Long: `Replace the tasks of services by new ones, as an update does: in the order and at the pace of their
update_config, and with its failure_action. The command waits for the result. A job without a
schedule runs again.

Without a service, restart the daemon on this host with the flags from skep up. Containers keep running, and
DNS keeps working during the restart. The packages run this after each upgrade. If no node runs here, the
command changes nothing.`,
		Example: `  skep restart shop_web shop_worker

  # On a server, after replacing the binaries
  skep restart`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, names []string) error {
			switch {
			case len(names) == 0 && detach:
				return errors.New("--detach is for services: name one, or leave it out to restart this node's daemon")
			case len(names) == 0:
				return daemon.RunE(c, nil)
			case c.Flags().Changed("data-root"):
				return errors.New("--data-root is for restarting a node's daemon, which takes no name: leave out one of them")
			}
			timeout, _ := c.Flags().GetDuration("timeout") // it has been parsed
			return restartServices(c.Context(), a, names, detach, cmdutil.ExplicitTimeout(c, timeout))
		},
	}
	c.Flags().AddFlagSet(daemon.Flags())
	if c.Flags().Lookup("timeout") == nil { // this program cannot run a node
		c.Flags().Duration("timeout", deploy.DefaultTimeout, "give up after this time")
	}
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the tasks")
	return c
}

// restartServices begins a rollout of each service, unless one of them cannot be restarted.
func restartServices(ctx context.Context, a *cmdutil.App, names []string, detach bool, timeout time.Duration) error {
	waiting := ctx
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(timeout, deploy.DefaultTimeout))
	defer cancel()
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	var ids []string
	for _, name := range names {
		found, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if errdefs.IsNotFound(err) {
			return fmt.Errorf("restart %s: %w: name a service in full, such as shop_web; `skep ls` lists them", name, err)
		}
		if err != nil {
			return fmt.Errorf("restart %s: %w", name, err)
		}
		if found.Service.Spec.Labels[workload.ScheduleLabel] != "" {
			return fmt.Errorf("%s is a scheduled job, which has no tasks to restart: `skep run %[1]s` runs it now", name)
		}
		ids = append(ids, found.Service.ID)
	}
	for i, id := range ids {
		if err := deploy.RetryConflict(ctx, func() error { return forceUpdate(ctx, d, id) }); err != nil {
			return fmt.Errorf("restart %s: %w", names[i], err)
		}
		a.Infof("restarting service %s", names[i])
	}
	if !detach {
		if err := deploy.WaitWithin(waiting, d, ids, timeout, a.Live().Show); err != nil {
			return err
		}
	}
	if a.JSON {
		return a.PrintJSON(map[string]any{"services": ids})
	}
	return nil
}

func forceUpdate(ctx context.Context, d *client.Client, id string) error {
	found, err := d.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	found.Service.Spec.TaskTemplate.ForceUpdate++
	_, err = d.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{Version: found.Service.Version, Spec: found.Service.Spec})
	return err
}
