package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	swarmports "github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/status/health"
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
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			stack := strings.Join(given, "")
			if a.JSON {
				list, err := listByName(c.Context(), d, stack)
				if err != nil {
					return err
				}
				return a.PrintJSON(list)
			}
			switch rows, err := serviceRows(c.Context(), d, stack); {
			case err != nil:
				return err
			case len(rows) > 0:
				return a.Table([]string{"ID", "NAME", "MODE", "RUNNING", "IMAGE", "PORTS"}, rows)
			case stack != "":
				return fmt.Errorf("there is no stack %s: `skep ls` lists all services", stack)
			}
			a.Infof("no services: run some with `skep deploy compose.yaml`")
			return nil
		},
	}
}

// serviceRows returns the table of the services of a stack, or of all for "".
func serviceRows(ctx context.Context, d *client.Client, stack string) (rows [][]string, _ error) {
	list, err := skepclient.New(d).SummarizeServices(ctx, stack)
	if lacksSummaries(err) {
		return dockerServiceRows(ctx, d, stack)
	}
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	for _, s := range list.GetServices() {
		count := taskCount(&skepv1.ServiceOverview{
			Health: s.GetHealth(), Desired: s.GetDesired(), Running: s.GetRunning(), Failed: s.GetFailed(),
		})
		rows = append(rows, []string{cmdutil.ShortID(s.GetId()), s.GetName(), s.GetMode(), count, s.GetImage(), strings.Join(s.GetPorts(), ", ")})
	}
	return rows, nil
}

// lacksSummaries reports whether an error is that of Docker Engine, or of a role that may read only Docker's list.
func lacksSummaries(err error) bool {
	return deploy.HasStatus(err, http.StatusNotFound) || deploy.HasStatus(err, http.StatusForbidden)
}

// dockerServiceRows is serviceRows from Docker's list and the overview of the whole swarm.
func dockerServiceRows(ctx context.Context, d *client.Client, stack string) (rows [][]string, _ error) {
	var counts map[string]string
	var reading sync.WaitGroup
	reading.Go(func() { counts = taskCounts(ctx, d) })
	list, err := listByName(ctx, d, stack)
	reading.Wait()
	for _, s := range list {
		rows = append(rows, []string{
			cmdutil.ShortID(s.ID), s.Spec.Name, modeName(s.Spec.Mode), cmp.Or(counts[s.ID], running(s)), image(s.Spec.TaskTemplate), ports(s),
		})
	}
	return rows, err
}

// listByName returns Docker's list of the services of a stack, or of all for "".
func listByName(ctx context.Context, d *client.Client, stack string) ([]swarm.Service, error) {
	filters := client.Filters{}
	if stack != "" {
		filters = deploy.StackFilter(stack)
	}
	list, err := d.ServiceList(ctx, client.ServiceListOptions{Status: true, Filters: filters})
	if err != nil {
		return nil, fmt.Errorf("list services: %w", err)
	}
	slices.SortFunc(list.Items, func(x, y swarm.Service) int { return strings.Compare(x.Spec.Name, y.Spec.Name) })
	return list.Items, nil
}

// taskCounts returns the column RUNNING by service id, from the health model. It is empty for Docker Engine.
func taskCounts(ctx context.Context, d *client.Client) map[string]string {
	o, err := skepclient.New(d).Overview(ctx)
	if err != nil {
		return nil
	}
	counts := map[string]string{}
	for _, v := range o.GetServices() {
		counts[v.GetId()] = taskCount(v)
	}
	return counts
}

// taskCount returns the column RUNNING of a service.
func taskCount(v *skepv1.ServiceOverview) string {
	if h := v.GetHealth(); h == health.Down || h == health.Degraded || h == health.Unknown {
		return cmdutil.TaskCount(v) + " (" + h + ")"
	}
	return cmdutil.TaskCount(v)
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
	var published []*api.PortConfig
	for _, p := range list {
		published = append(published, &api.PortConfig{
			Protocol:    api.PortConfig_Protocol(api.PortConfig_Protocol_value[strings.ToUpper(string(p.Protocol))]),
			PublishMode: api.PortConfig_PublishMode(api.PortConfig_PublishMode_value[strings.ToUpper(string(p.PublishMode))]),
			TargetPort:  p.TargetPort, PublishedPort: p.PublishedPort,
		})
	}
	return strings.Join(swarmports.Describe(published, s.Spec.Labels), ", ")
}
