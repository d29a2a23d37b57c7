package plugincmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// instance is a plugin on a node.
type instance struct {
	Plugin    string `json:"plugin"`
	Service   string `json:"service"`
	Node      string `json:"node"`
	Reference string `json:"reference"`
	State     string `json:"state"`
	Error     string `json:"error,omitempty"`
}

func lsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the swarm's plugins and their state on each node",
		Long: `List the plugins that the swarm installs, with their state on each node. The state "kept" means that the
node is drained or no longer matches, and keeps the plugin as it is. Plugins that were installed with
docker plugin are not listed.`,
		Example: `  skep plugin ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			list, err := instances(c.Context(), d)
			if err != nil {
				return fmt.Errorf("list plugins: %w", err)
			}
			return a.PrintResponse(list, func() error {
				var rows [][]string
				for _, i := range list {
					tag, digest, _ := strings.Cut(i.Reference, "@sha256:")
					rows = append(rows, []string{i.Plugin, cmdutil.OrDash(i.Node), tag + cmdutil.Prefixed("@", cmdutil.ShortID(digest)), i.State, i.Error})
				}
				return a.Table([]string{"PLUGIN", "NODE", "REFERENCE", "STATE", "ERROR"}, rows)
			})
		},
	}
}

func instances(ctx context.Context, d *client.Client) ([]instance, error) {
	services, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: ofPlugins()})
	if err != nil {
		return nil, err
	}
	tasks, err := d.TaskList(ctx, client.TaskListOptions{Filters: ofPlugins()})
	if err != nil {
		return nil, err
	}
	nodes, err := d.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(tasks.Items, func(a, b swarm.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })
	list := []instance{}
	for _, s := range services.Items {
		before := len(list)
		for _, n := range nodes.Items {
			own := slices.DeleteFunc(slices.Clone(tasks.Items), func(t swarm.Task) bool { return t.ServiceID != s.ID || t.NodeID != n.ID })
			if len(own) > 0 {
				list = append(list, describe(s, n, own))
			}
		}
		if p := s.Spec.TaskTemplate.PluginSpec; len(list) == before && p != nil {
			list = append(list, instance{Plugin: nameOf(s), Service: s.Spec.Name, Reference: p.Remote, State: "no node matches"})
		}
	}
	slices.SortFunc(list, func(a, b instance) int { return cmp.Or(cmp.Compare(a.Plugin, b.Plugin), cmp.Compare(a.Node, b.Node)) })
	return list, nil
}

// describe summarizes a plugin's tasks on a node, which are sorted from the newest.
func describe(s swarm.Service, n swarm.Node, tasks []swarm.Task) instance {
	t := tasks[0]
	p := cmp.Or(t.Spec.PluginSpec, new(swarm.RuntimeSpec))
	i := instance{
		Plugin: nameOf(s), Service: s.Spec.Name, Node: n.Description.Hostname, Reference: p.Remote, State: string(t.Status.State),
		Error: t.Status.Err,
	}
	switch {
	case n.Status.State != swarm.NodeStateReady:
		i.State = "unknown"
	case t.Status.State == swarm.TaskStateShutdown:
		i.State = "kept"
	case t.Status.State == swarm.TaskStateRunning && p.Disabled:
		i.State = "disabled"
	case t.Status.State != swarm.TaskStateRunning && len(tasks) > 1:
		i.Error = cmp.Or(i.Error, tasks[1].Status.Err) // why it is restarted
	}
	return i
}
