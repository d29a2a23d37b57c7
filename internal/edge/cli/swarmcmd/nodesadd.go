package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/provision"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

func nodesAddCommand(a *cmdutil.App) *cobra.Command {
	var s serverSetup
	var manager bool
	c := &cobra.Command{
		Use:   "add ssh://USER@SERVER [-- FLAG…]",
		Short: "Install Skep on a server, and join it to the swarm",
		Long: `Install the swarm's version of Skep on a server over SSH, check the server, join it to the swarm, and verify
that traffic passes between it and the other nodes. If no port is published, the service skep-network-check,
which has no tasks, publishes one meanwhile. The join token appears in no process list.` + setupHelp,
		Example: `  skep nodes add ssh://root@server2 --manager --from https://example.com/skep

  # In a script, add a worker that runs ufw
  skep nodes add ssh://admin@server4 --from dist --open-firewall`,
		RunE: func(c *cobra.Command, _ []string) error {
			role := swarm.NodeRoleWorker
			if manager {
				role = swarm.NodeRoleManager
			}
			return cmdutil.IfInterrupted(c.Context(), addNode(c.Context(), a, &s, role), setupUnfinished)
		},
	}
	s.bind(c)
	c.Flags().BoolVar(&manager, "manager", false, "join as a manager instead of a worker, or promote a worker")
	return c
}

func addNode(ctx context.Context, a *cmdutil.App, s *serverSetup, role swarm.NodeRole) error {
	d, self, err := a.ManagerInfo(ctx)
	if err != nil {
		return err
	}
	token, addr, err := joinArgs(ctx, d, string(role))
	if err != nil {
		return err
	}
	version, err := versionOf(ctx, d, self.NodeID)
	if err != nil {
		return err
	}
	s.host, err = logIn(ctx, a, s.address)
	if err != nil {
		return err
	}
	defer s.host.Shell.Close()
	info, err := s.start(ctx, a, version, token, "--join", "-", addr)
	if err != nil {
		return err
	}
	found, err := d.NodeInspect(ctx, info.NodeID, client.NodeInspectOptions{})
	switch {
	case info.NodeID == "" || errdefs.IsNotFound(err):
		return fmt.Errorf("%s is in another swarm, or was removed from this one. To take it out of that swarm and keep its volumes, run "+
			"`skep -H %[1]s nodes leave --force`, and repeat this command", s.address)
	case err != nil:
		return err
	case role == swarm.NodeRoleManager && found.Node.Spec.Role != role:
		found.Node.Spec.Role = role
		if _, err := d.NodeUpdate(ctx, info.NodeID, client.NodeUpdateOptions{Version: found.Node.Version, Spec: found.Node.Spec}); err != nil {
			return fmt.Errorf("make the worker a manager: %w", err)
		}
	}
	a.Infof("verifying the traffic between the nodes")
	result := "traffic passes between it and the other nodes"
	if unpublish, err := publishPort(ctx, d); err != nil {
		result = "its traffic was not verified: " + err.Error()
	} else {
		defer unpublish()
	}
	n, err := awaitNode(ctx, d, info.NodeID)
	if err != nil {
		return fmt.Errorf("%s has joined, but does not work yet. Remove the cause, and repeat this command\n%w", s.address, err)
	}
	info.ControlAvailable = n.ManagerStatus != nil
	hosts := a.Hosts()
	if info.ControlAvailable && strings.HasPrefix(d.DaemonHost(), sshconn.Scheme) && !slices.Contains(hosts, s.address) {
		result += "\nTo fail over to it from this machine: export SKEP_HOST=" + strings.Join(append(hosts, s.address), ",")
	}
	return s.finish(a, info, fmt.Sprintf("\n%s is a %s, and %s", n.Description.Hostname, n.Spec.Role, result))
}

// versionOf returns the version of Skep that a manager runs.
func versionOf(ctx context.Context, d *client.Client, id string) (string, error) {
	n, err := d.NodeInspect(ctx, id, client.NodeInspectOptions{})
	if err != nil {
		return "", fmt.Errorf("read the swarm's version: %w", err)
	}
	if isDockerEngine(n.Node) {
		return "", errors.New("the manager is a Docker Engine: install Skep on the server, and run the command that `skep token` prints")
	}
	return provision.Release(n.Node.Description.Engine.EngineVersion), nil
}
