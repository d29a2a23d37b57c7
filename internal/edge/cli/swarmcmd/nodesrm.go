package swarmcmd

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// demoteTimeout is how long a lost manager may take to leave the raft group.
	demoteTimeout = 30 * time.Second
	// The leader marks a node as down within readyTimeout of its last heartbeat, or within unknownTimeout of an election.
	readyTimeout   = 10 * time.Second
	unknownTimeout = 30 * time.Second
)

func nodesRemoveCommand(a *cmdutil.App) *cobra.Command {
	var force, yes bool
	c := &cobra.Command{
		Use:   "rm NODE",
		Short: "Remove a node that is lost for good",
		Long: `Remove a node that is down from the swarm, after demoting it if it is a manager. Its certificate is revoked,
so the host has to join again. Make sure that it is off: if it is only unreachable, its tasks may still run
and write to their volumes. It stops them when it reaches a manager.

Run it through another manager than the node itself.

It first lists the volumes on the node, the replicas that keep waiting for a restore or a release, and
those that will start without their data. It also says how to save the node's audit log.

A manager's disk has all keys and secrets. Removing it replaces none: skep status lists them until you
have replaced them, or run skep nodes dismiss.`,
		Example: `  skep nodes rm server3

  # The server is compromised, and still connected
  skep nodes rm server3 --force`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d, self, err := a.ManagerInfo(c.Context())
			if err != nil {
				return err
			}
			found, err := d.NodeInspect(c.Context(), given[0], client.NodeInspectOptions{})
			if err != nil {
				return err
			}
			if found.Node.ID == self.NodeID { // once demoted, it could not serve the removal
				return fmt.Errorf("node %s is the manager that this command is connected to, so nothing was changed: "+
					"run the command on another manager, or select one with -H", given[0])
			}
			if !force {
				found.Node, err = awaitDown(c.Context(), a, d, found.Node)
				if err != nil {
					return fmt.Errorf("wait until node %s is down: %w", given[0], err)
				}
			}
			if found.Node.Status.State != swarm.NodeStateDown && !force {
				printAuditAdvice(a, found.Node)
				return fmt.Errorf("node %s is not down: run `skep drain %[1]s`, and then `skep down` there, or give --force", given[0])
			}
			if err := printNodeData(c.Context(), a, d, found.Node); err != nil { // as with the managers of Docker Engine
				a.Infof("warning: the data on node %s is not known: %v", given[0], err)
			}
			printAuditAdvice(a, found.Node)
			a.Infof("Node %s will be removed from the swarm. Make sure that it is off.", given[0])
			if err := a.Confirm(yes); err != nil {
				return err
			}
			if err := removeNode(c.Context(), d, found.Node); err != nil {
				return cmdutil.IfInterrupted(c.Context(), fmt.Errorf("remove node %s: %w", given[0], err),
					"the node may be demoted or removed already: if `skep nodes` still lists it, repeat the command")
			}
			if a.JSON {
				return a.PrintJSON(found.Node)
			}
			a.Infof("removed node %s", given[0])
			if found.Node.Spec.Role == swarm.NodeRoleManager {
				a.Infof("Its disk has the swarm's keys and secrets. If it may be stolen, replace them as %s describes, "+
					"beginning with `skep ca --rotate`.", exposure.Steps)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&force, "force", false, "remove the node even if it is not down")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

// awaitDown gives the leader the time to notice that a node has stopped, and returns the node as it is then. A node cannot
// report its own stop if it loses power, or has no session, as just after its demotion.
func awaitDown(ctx context.Context, a *cmdutil.App, d *client.Client, n swarm.Node) (swarm.Node, error) {
	timeouts := map[swarm.NodeState]time.Duration{swarm.NodeStateReady: readyTimeout, swarm.NodeStateUnknown: unknownTimeout}
	if timeouts[n.Status.State] > 0 {
		a.Infof("node %s is not down yet: waiting, in case it has just stopped", n.Description.Hostname)
	}
	for began := time.Now(); time.Since(began) < timeouts[n.Status.State]; {
		if err := backoff.Sleep(ctx, 200*time.Millisecond); err != nil {
			return n, err
		}
		found, err := d.NodeInspect(ctx, n.ID, client.NodeInspectOptions{})
		if err != nil && !deploy.Transient(err) { // the leader may be changing
			return n, err
		}
		if err == nil {
			n = found.Node
		}
	}
	return n, nil
}

// printAuditAdvice says that a node's audit log is not replicated. A worker's may be from its time as a manager.
func printAuditAdvice(a *cmdutil.App, n swarm.Node) {
	if isDockerEngine(n) {
		return
	}
	loss := "the calls that it served"
	if n.Spec.Role == swarm.NodeRoleManager {
		loss = "the changes that were made through this manager, which `skep audit ls --all` will not show"
	}
	a.Infof("The audit log of %s leaves with the node, unless you forward it. It has %s.\n"+
		"To save it while the host is reachable:\n\n    ssh root@%[1]s tar -cz -C %[3]s audit >%[1]s-audit.tar.gz\n",
		unsafeInShell.ReplaceAllString(n.Description.Hostname, "_"), loss, daemonconfig.DefaultDataRoot)
}

// unsafeInShell matches what must not be in an advised command: a node chooses its own name.
var unsafeInShell = regexp.MustCompile(`[^\w.-]`)

// removeNode demotes a node if it is a manager, and removes it.
func removeNode(ctx context.Context, d *client.Client, n swarm.Node) error {
	if n.Spec.Role == swarm.NodeRoleManager {
		n.Spec.Role = swarm.NodeRoleWorker
		if _, err := d.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{Version: n.Version, Spec: n.Spec}); err != nil {
			return err
		}
	}
	for end := time.Now().Add(demoteTimeout); ; {
		_, err := d.NodeRemove(ctx, n.ID, client.NodeRemoveOptions{Force: true})
		if err == nil || n.ManagerStatus == nil || time.Now().After(end) {
			return err
		}
		if err := backoff.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}
