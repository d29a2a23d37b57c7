package servicecmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

func psCommand(a *cmdutil.App) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "ps [SERVICE|STACK…]",
		Short: "List tasks",
		Long: `List the tasks of some services or stacks, or of all: on which node each runs, its state, since when,
and its error. Tasks that ended and were replaced are shown with --all.`,
		Example: `  skep ps
  skep ps --all shop_web`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var (
				tasks    []swarm.Task
				known    names
				nodes    client.NodeListResult
				nodesErr error
			)
			parallel.Do(a.Concurrency(),
				func() { tasks, known, err = readTasks(c.Context(), d, given, a.Concurrency()) },
				func() { nodes, nodesErr = d.NodeList(c.Context(), client.NodeListOptions{}) })
			if err != nil {
				return err
			}
			if nodesErr != nil {
				return fmt.Errorf("list nodes: %w", nodesErr)
			}
			for _, n := range nodes.Items {
				known[n.ID] = n.Description.Hostname
			}
			if !all {
				tasks = current(tasks)
			}
			if a.JSON {
				return a.PrintJSON(tasks)
			}
			if len(tasks) == 0 {
				a.Infof("no tasks")
				return nil
			}
			markLost(tasks, nodes.Items)
			return a.Table([]string{"ID", "TASK", "NODE", "STATE", "DESIRED", "SINCE", "ERROR"}, taskRows(tasks, known))
		},
	}
	c.Flags().BoolVarP(&all, "all", "a", false, "also show tasks that ended and were replaced")
	return c
}

// markLost gives an error to the unfinished tasks of nodes that are down.
func markLost(tasks []swarm.Task, nodes []swarm.Node) {
	down := map[string]bool{}
	for _, n := range nodes {
		down[n.ID] = n.Status.State == swarm.NodeStateDown
	}
	for i, t := range tasks {
		if down[t.NodeID] && !finished(t.Status.State) {
			tasks[i].Status.Err = "its node is down, so this is only the last known state"
		}
	}
}

// names maps the ids of services and nodes to their names.
type names map[string]string

func (n names) of(id string) string {
	if name := n[id]; name != "" {
		return name
	}
	return cmdutil.ShortID(id)
}

// task returns the name of a task as docker shows it.
func (n names) task(t swarm.Task) string {
	if t.Slot > 0 {
		return fmt.Sprintf("%s.%d", n.of(t.ServiceID), t.Slot)
	}
	return n.of(t.ServiceID) + "." + n.of(t.NodeID)
}

// selectServices returns the named services and those of the named stacks, or all, and a filter for their tasks.
func selectServices(ctx context.Context, d *client.Client, given []string, concurrency int) ([]swarm.Service, client.Filters, error) {
	if len(given) == 0 {
		list, err := d.ServiceList(ctx, client.ServiceListOptions{})
		if err != nil {
			return nil, nil, fmt.Errorf("list services: %w", err)
		}
		return list.Items, nil, nil
	}
	found, errs := make([]serviceOrStack, len(given)), make([]error, len(given))
	parallel.ForEach(concurrency, given, func(i int, name string) { found[i], errs[i] = resolve(ctx, d, name, concurrency) })
	var services []swarm.Service
	filters := client.Filters{}
	for i, name := range given {
		services = append(services, found[i].services...)
		if len(found[i].services) == 0 {
			filters.Add("service", name)
		}
	}
	for _, s := range services {
		filters.Add("service", s.ID)
	}
	return services, filters, cmp.Or(errs...)
}

// readTasks returns the tasks of some services or stacks, or all, newest first in every slot, and their services' names.
func readTasks(ctx context.Context, d *client.Client, given []string, concurrency int) ([]swarm.Task, names, error) {
	services, filters, err := selectServices(ctx, d, given, concurrency)
	if err != nil {
		return nil, nil, err
	}
	names := names{}
	for _, s := range services {
		names[s.ID] = s.Spec.Name
	}
	list, err := d.TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err != nil {
		return nil, nil, fmt.Errorf("list tasks: %w", err)
	}
	tasks := list.Items
	if tasks == nil {
		tasks = []swarm.Task{}
	}
	slices.SortFunc(tasks, func(x, y swarm.Task) int {
		return cmp.Or(
			strings.Compare(names.of(x.ServiceID), names.of(y.ServiceID)),
			cmp.Compare(x.Slot, y.Slot),
			strings.Compare(slotOf(x), slotOf(y)),
			y.CreatedAt.Compare(x.CreatedAt),
		)
	})
	return tasks, names, nil
}

// slotOf identifies a task's slot, or its node for a global service.
func slotOf(t swarm.Task) string {
	if t.Slot > 0 {
		return fmt.Sprintf("%s.%d", t.ServiceID, t.Slot)
	}
	return t.ServiceID + "." + t.NodeID
}

// current keeps the tasks that are desired or still present, and the last one of a slot if that has failed. Each keeps the
// error of its latest predecessor, which is usually what the user is looking for, unless one has completed since.
func current(tasks []swarm.Task) []swarm.Task {
	out := []swarm.Task{}
	hasCompleted := map[string]bool{} // by slot
	for _, t := range tasks {
		past := finished(t.Status.State) && t.DesiredState != swarm.TaskStateRunning && t.DesiredState != swarm.TaskStateComplete
		last := len(out) - 1
		switch {
		case !past:
			out = append(out, t)
		case hasCompleted[slotOf(t)]:
		case last < 0 || slotOf(out[last]) != slotOf(t):
			if t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected {
				out = append(out, t) // it was not replaced
			}
		case out[last].Status.Err == "" && t.Status.Err != "" && out[last].Status.State != swarm.TaskStateRunning:
			out[last].Status.Err = "before: " + t.Status.Err
		}
		if t.Status.State == swarm.TaskStateComplete {
			hasCompleted[slotOf(t)] = true
		}
	}
	return out
}

func finished(s swarm.TaskState) bool {
	return slices.Contains([]swarm.TaskState{
		swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateRemove,
		swarm.TaskStateOrphaned,
	}, s)
}

func taskRows(tasks []swarm.Task, names names) [][]string {
	var rows [][]string
	for _, t := range tasks {
		node := "-"
		if t.NodeID != "" {
			node = names.of(t.NodeID)
		}
		state := string(t.Status.State)
		if t.Status.State == swarm.TaskStatePreparing && strings.HasPrefix(t.Status.Message, state+": ") { // the progress of its image
			state = t.Status.Message
		}
		switch {
		case t.Labels[workload.CanaryTaskLabel] != "":
			state += " (canary)"
		case t.Labels[workload.InactiveLabel] != "" && !finished(t.Status.State):
			state += " (inactive)"
		}
		rows = append(rows, []string{
			cmdutil.ShortID(t.ID), names.task(t), node, state, string(t.DesiredState), cmdutil.Ago(t.Status.Timestamp), t.Status.Err,
		})
	}
	return rows
}
