package servicecmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func scaleCommand(a *cmdutil.App) *cobra.Command {
	var detach, accept bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "scale SERVICE=N…",
		Short: "Change the number of tasks of services",
		Long: `Change the number of tasks of services, and wait until the new ones run and the removed ones have stopped.
This is for replicated services and replicated jobs: a global service has one task on every node that
it may use. For an autoscaled service, change the bounds in its label skep.scale instead.

If one replica has written to a volume, further ones share its files, which breaks a database. So the command
asks on a terminal, and otherwise needs --accept, unless the volume has the label skep.copies.`,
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
			if err := confirmScale(c.Context(), a, d, counts, accept); err != nil {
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
	c.Flags().BoolVar(&accept, "accept", false, "do not ask before several replicas write to a volume")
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

// confirmScale fails unless the user consents to the changes that need it.
func confirmScale(ctx context.Context, a *cmdutil.App, d *client.Client, counts map[string]uint64, accept bool) error {
	var request skepclient.PlanRequest
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] < 2 {
			continue
		}
		s, err := scaled(ctx, d, name, counts[name])
		if err != nil {
			return err
		}
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && len(c.Mounts) > 0 {
			request.Services = append(request.Services, s.Spec)
		}
	}
	if len(request.Services) == 0 {
		return nil
	}
	plan, err := skepclient.New(d).Plan(ctx, request)
	if err != nil || len(plan.GetConsents()) == 0 {
		return err
	}
	for _, consent := range plan.GetConsents() {
		a.Warn(consent.GetText())
	}
	if !a.Interactive() {
		return deploy.RequireConsent(accept, nil)
	}
	return deploy.RequireConsent(accept, a.Ask)
}

// scaled returns a service with another number of tasks in its spec.
func scaled(ctx context.Context, d *client.Client, name string, count uint64) (swarm.Service, error) {
	found, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	s := found.Service
	if err != nil {
		return s, fmt.Errorf("scale %s: %w", name, err)
	}
	if err := autoscale.CheckManual(name, s.Spec.Labels, count); err != nil {
		return s, err
	}
	if s.Spec.Mode.Replicated == nil && s.Spec.Mode.ReplicatedJob == nil {
		return s, fmt.Errorf("scale %s: a %s service has one task on every node that it may use, so it has no number of tasks to change",
			name, modeName(s.Spec.Mode))
	}
	s.Spec, err = deploy.Scaled(ctx, skepclient.New(d), s.Spec, count)
	return s, err
}

// scale sets the number of tasks of one service and returns its id.
func scale(ctx context.Context, a *cmdutil.App, d *client.Client, name string, count uint64) (string, error) {
	var id string
	err := deploy.RetryConflict(ctx, func() error {
		s, err := scaled(ctx, d, name, count)
		if err != nil {
			return err
		}
		id = s.ID
		updated, err := d.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec})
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
