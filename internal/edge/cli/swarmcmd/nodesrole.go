package swarmcmd

import (
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func nodesPromoteCommand(a *cmdutil.App) *cobra.Command {
	return withRoleChange(a, swarm.NodeRoleManager, &cobra.Command{
		Use:   "promote NODE…",
		Short: "Make workers managers",
		Long: `Make workers managers. Each gets a copy of the swarm's state, with all secrets, and votes once it has
caught up. Three managers tolerate one failure, and five tolerate two.`,
		Example: `  skep nodes promote server2 server3`,
	})
}

func nodesDemoteCommand(a *cmdutil.App) *cobra.Command {
	return withRoleChange(a, swarm.NodeRoleWorker, &cobra.Command{
		Use:   "demote NODE…",
		Short: "Make managers workers",
		Long: `Make managers workers. Each deletes its copy of the swarm's state, and skep audit ls --all no longer shows
its audit log. The swarm refuses to demote its last manager, or one that the quorum needs.

The backups on a manager's disk stay. If their key is beside them, as after an upgrade, this command and
skep status name the files, and the command that removes them.`,
		Example: `  skep nodes demote server3`,
	})
}

// withRoleChange completes a command that gives nodes a role.
func withRoleChange(a *cmdutil.App, role swarm.NodeRole, c *cobra.Command) *cobra.Command {
	var yes bool
	c.Args = cmdutil.Args(1, -1)
	c.RunE = func(c *cobra.Command, given []string) error {
		var nodes []swarm.Node
		var before *skepv1.OverviewResponse
		if role == swarm.NodeRoleWorker { // first, because this manager may be among them
			before, _ = cmdutil.Call(c.Context(), a, (*skepclient.Client).Overview) // status has the same note
		}
		for _, name := range given {
			state := "becomes"
			n, err := changeNode(c.Context(), a, name, yes, func(spec *swarm.NodeSpec) error {
				if spec.Role == role {
					state = "is already"
				}
				spec.Role = role
				return nil
			})
			if err != nil {
				return err
			}
			nodes = append(nodes, n)
			a.Infof("node %s %s a %s", n.Description.Hostname, state, role)
			for _, o := range before.GetNodes() {
				if o.GetId() == n.ID && o.GetReadableBackups() != nil {
					a.Infof("note: %s", health.ReadableBackupsText(o.GetHostname(), o.GetReadableBackups()))
				}
			}
		}
		if a.JSON {
			return a.PrintJSON(nodes)
		}
		return nil
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask before stopping tasks whose constraints need the old role")
	return c
}
