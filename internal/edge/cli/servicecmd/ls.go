package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/health"
	swarmports "github.com/skep-dev/skep/internal/core/ports"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func lsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [STACK]",
		Short: "List services",
		Long: `List the services of the swarm, or of one stack, with the number of running and desired tasks. A job
or a service that runs once ends as complete or failed. A service with a problem is marked as down
or degraded; skep status shows why.`,
		Example: `  skep ls
  skep ls shop`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d, _, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			filters := client.Filters{}
			if len(given) == 1 {
				filters = deploy.StackFilter(given[0])
			}
			list, err := d.ServiceList(c.Context(), client.ServiceListOptions{Status: true, Filters: filters})
			if err != nil {
				return fmt.Errorf("list services: %w", err)
			}
			slices.SortFunc(list.Items, func(x, y swarm.Service) int { return strings.Compare(x.Spec.Name, y.Spec.Name) })
			if a.JSON {
				return a.PrintJSON(list.Items)
			}
			if len(list.Items) == 0 && len(given) == 1 {
				return fmt.Errorf("there is no stack %s: `skep ls` lists all services", given[0])
			}
			if len(list.Items) == 0 {
				a.Infof("no services: run some with `skep deploy compose.yaml`")
				return nil
			}
			counts := taskCounts(c.Context(), d)
			var rows [][]string
			for _, s := range list.Items {
				rows = append(rows, []string{
					cmdutil.ShortID(s.ID), s.Spec.Name, modeName(s.Spec.Mode), cmp.Or(counts[s.ID], running(s)), image(s.Spec.TaskTemplate), ports(s),
				})
			}
			return a.Table([]string{"ID", "NAME", "MODE", "RUNNING", "IMAGE", "PORTS"}, rows)
		},
	}
}

// taskCounts returns the column RUNNING by service id, from the health model. It is empty for managers without one.
func taskCounts(ctx context.Context, d *client.Client) map[string]string {
	o, err := skepclient.New(d).Overview(ctx)
	if err != nil || o.GetHealth() == "" {
		return nil
	}
	counts := map[string]string{}
	for _, v := range o.GetServices() {
		counts[v.GetId()] = cmdutil.TaskCount(v)
		if h := v.GetHealth(); h == health.Down || h == health.Degraded || h == health.Unknown {
			counts[v.GetId()] += " (" + h + ")"
		}
	}
	return counts
}

// running formats a service's number of running tasks, from Docker's counts.
func running(s swarm.Service) string {
	switch status := s.ServiceStatus; {
	case status == nil:
		return "?"
	case s.Spec.Mode.Replicated != nil && status.CompletedTasks > 0 && status.CompletedTasks == status.DesiredTasks:
		return "complete" // it ran once
	default:
		return fmt.Sprintf("%d/%d", status.RunningTasks, status.DesiredTasks)
	}
}

func modeName(m swarm.ServiceMode) string {
	switch {
	case m.Global != nil:
		return "global"
	case m.ReplicatedJob != nil:
		return "replicated-job"
	case m.GlobalJob != nil:
		return "global-job"
	default:
		return "replicated"
	}
}

// image returns a task's image without the digest, for readability.
func image(t swarm.TaskSpec) string {
	if t.ContainerSpec == nil {
		return ""
	}
	name, _, _ := strings.Cut(t.ContainerSpec.Image, "@")
	return name
}

func ports(s swarm.Service) string {
	list := s.Endpoint.Ports
	if len(list) == 0 && s.Spec.EndpointSpec != nil {
		list = s.Spec.EndpointSpec.Ports
	}
	bound, _ := swarmports.ReadBindings(s.Spec.Labels) // skep status reports a bad value
	var out []string
	for _, p := range list {
		at := []string{"*"}
		if p.PublishMode == swarm.PortConfigPublishModeHost {
			at = []string{"its node"}
		}
		protocol := api.PortConfig_Protocol(api.PortConfig_Protocol_value[strings.ToUpper(string(p.Protocol))])
		if addrs := bound.Texts(swarmports.Port{Protocol: protocol, Number: p.PublishedPort}); addrs != nil {
			at = addrs
		}
		published := fmt.Sprint(p.PublishedPort)
		if p.PublishedPort == 0 {
			published = "any"
		}
		for _, host := range at {
			out = append(out, fmt.Sprintf("%s->%d/%s", net.JoinHostPort(host, published), p.TargetPort, p.Protocol))
		}
	}
	routed, _ := routes.Parse(s.Spec.Labels) // skep status reports a bad value
	for _, r := range routed.Routes {
		out = append(out, "https://"+routes.Address(r))
	}
	return strings.Join(out, ", ")
}
