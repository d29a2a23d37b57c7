package swarmcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func nodesCommand(a *cmdutil.App) *cobra.Command {
	nodes := &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes of the swarm",
		Long: `List the nodes of the swarm with their role, state and address. A star marks the node that the
command talks to. The subcommands add, change, upgrade and remove nodes, and skep drain moves tasks off one.`,
		Example: `  skep nodes`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, self, err := a.ManagerInfo(c.Context())
			if err != nil {
				return err
			}
			list, err := d.NodeList(c.Context(), client.NodeListOptions{})
			if err != nil {
				return fmt.Errorf("list nodes: %w", err)
			}
			slices.SortFunc(list.Items, func(x, y swarm.Node) int {
				return strings.Compare(x.Description.Hostname+x.ID, y.Description.Hostname+y.ID)
			})
			if a.JSON {
				return a.PrintJSON(list.Items)
			}
			var rows [][]string
			for _, n := range list.Items {
				name, role := n.Description.Hostname, string(n.Spec.Role)
				if n.ID == self.NodeID {
					name += " *"
				}
				if m := n.ManagerStatus; m != nil {
					role += ", " + string(m.Reachability)
					if m.Leader {
						role = "leader"
					}
				}
				rows = append(rows, []string{
					cmdutil.ShortID(n.ID), name, role, string(n.Status.State), string(n.Spec.Availability), n.Status.Addr,
					n.Description.Engine.EngineVersion, n.Status.Message,
				})
			}
			return a.Table([]string{"ID", "NODE", "ROLE", "STATE", "AVAILABILITY", "ADDRESS", "ENGINE", ""}, rows)
		},
	}
	nodes.AddCommand(&cobra.Command{Use: "ls", Short: nodes.Short, Hidden: true, Args: nodes.Args, RunE: nodes.RunE})
	nodes.AddCommand(nodesInitCommand(a), nodesAddCommand(a), nodesRemoveCommand(a), nodesLeaveCommand(a), nodesUpgradeCommand(a),
		nodesSetCommand(a), nodesPromoteCommand(a), nodesDemoteCommand(a), nodesRecoverQuorumCommand(a), nodesDismissCommand(a))
	return nodes
}
