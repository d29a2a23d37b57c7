package servicecmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func scaleCommand(a *cmdutil.App) *cobra.Command {
	var detach bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "scale SERVICE=N…",
		Short: "Change the number of tasks of services",
		Long: `Change the number of tasks of services, and wait until the new ones run and the removed ones have stopped.
This is for replicated services and replicated jobs: a global service has one task on every node that
it may use. For an autoscaled service, change the bounds in its label skep.scale instead.`,
		Example: `  skep scale shop_web=5
  skep scale shop_web=5 shop_worker=0 --detach`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			counts := map[string]uint64{}
			var order []string
			for _, g := range given {
				name, count, err := parseScale(g)
				if err != nil {
					return err
				}
				counts[name] = count
				order = append(order, name)
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var ids []string
			for _, name := range order {
				id, err := scale(c.Context(), a, d, name, counts[name])
				if err != nil {
					return err
				}
				ids = append(ids, id)
			}
			if !detach {
				ctx, cancel := context.WithTimeout(c.Context(), timeout)
				defer cancel()
				if err := deploy.WaitForReplicas(ctx, d, ids, a.Live().Show); err != nil {
					return err
				}
			}
			if a.JSON {
				return a.PrintJSON(map[string]any{"services": ids})
			}
			return nil
		},
	}
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the tasks")
	c.Flags().DurationVar(&timeout, "timeout", 5*time.Minute, "give up waiting after this time")
	return c
}

func parseScale(s string) (name string, count uint64, err error) {
	name, n, ok := strings.Cut(s, "=")
	if !ok || name == "" {
		return "", 0, fmt.Errorf("%q is not of the form SERVICE=N", s)
	}
	count, err = strconv.ParseUint(n, 10, 32)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not a number of tasks: use SERVICE=N", n)
	}
	return name, count, nil
}

// scale sets the number of tasks of one service and returns its id.
func scale(ctx context.Context, a *cmdutil.App, d *client.Client, name string, count uint64) (string, error) {
	var id string
	err := deploy.RetryConflict(ctx, func() error {
		s, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if err != nil {
			return fmt.Errorf("scale %s: %w", name, err)
		}
		id = s.Service.ID
		if err := autoscale.CheckManual(name, s.Service.Spec.Labels, count); err != nil {
			return err
		}
		mode := &s.Service.Spec.Mode
		switch {
		case mode.Replicated != nil:
			mode.Replicated.Replicas = &count
		case mode.ReplicatedJob != nil:
			mode.ReplicatedJob.TotalCompletions = &count
		default:
			return fmt.Errorf("scale %s: a %s service has one task on every node that it may use, so it has no number of tasks to change",
				name, modeName(*mode))
		}
		updated, err := d.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{Version: s.Service.Version, Spec: s.Service.Spec})
		if err != nil {
			return fmt.Errorf("scale %s: %w", name, err)
		}
		for _, warning := range updated.Warnings {
			_, _ = fmt.Fprintln(a.Err, warning) // there is no other place to report to
		}
		return nil
	})
	return id, err
}
