package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func tokenCommand(a *cmdutil.App) *cobra.Command {
	var rotate bool
	c := &cobra.Command{
		Use:   "token [worker|manager]",
		Short: "Print the command that joins another node to the swarm",
		Long: `Print the command that adds another machine to the swarm, as a worker unless you ask for a
manager. The join token in it admits any number of machines until it is rotated. For a token that
expires, see skep token create.`,
		Example: `  skep token
  skep token manager
  skep token worker --rotate`,
		Args:      cobra.MatchAll(cmdutil.Args(0, 1), cobra.OnlyValidArgs),
		ValidArgs: []string{"worker", "manager"},
		RunE: func(c *cobra.Command, given []string) error {
			role := "worker"
			if len(given) == 1 {
				role = given[0]
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			if rotate {
				if err := rotateToken(c.Context(), d, role); err != nil {
					return fmt.Errorf("rotate the %s token: %w", role, err)
				}
			}
			token, addr, err := joinArgs(c.Context(), d, role)
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"role": role, "token": token, "addr": addr})
			}
			a.Infof("%s", joinHint(a, role, token, addr))
			return nil
		},
	}
	c.Flags().BoolVar(&rotate, "rotate", false, "generate a new token first; the old one stops working")
	c.AddCommand(tokenCreateCommand(a), tokenLsCommand(a), tokenRmCommand(a))
	return c
}

func rotateToken(ctx context.Context, d *client.Client, role string) error {
	return updateSwarm(ctx, d, func(o *client.SwarmUpdateOptions) {
		o.RotateWorkerToken, o.RotateManagerToken = role == "worker", role == "manager"
	})
}

// joinArgs returns the token and the address with which a node joins in a role.
func joinArgs(ctx context.Context, d *client.Client, role string) (token, addr string, _ error) {
	s, err := d.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return "", "", fmt.Errorf("read join tokens: %w", err)
	}
	token = s.Swarm.JoinTokens.Worker
	if role == "manager" {
		token = s.Swarm.JoinTokens.Manager
	}
	if !strings.HasPrefix(token, "SWMTKN-") { // the manager redacts it for some roles
		return "", "", errors.New("permission denied: join tokens need the role admin: ask an admin")
	}
	addr, err = joinAddr(ctx, d)
	return token, addr, err
}

// joinAddr returns the address at which others join the swarm of the manager d.
func joinAddr(ctx context.Context, d *client.Client) (string, error) {
	info, err := d.Info(ctx, client.InfoOptions{})
	if err != nil {
		return "", fmt.Errorf("read this manager's address: %w", err)
	}
	n, err := d.NodeInspect(ctx, info.Info.Swarm.NodeID, client.NodeInspectOptions{})
	if err != nil {
		return "", fmt.Errorf("read this manager's address: %w", err)
	}
	if m := n.Node.ManagerStatus; m != nil && m.Addr != "" {
		return m.Addr, nil
	}
	return info.Info.Swarm.NodeAddr, nil
}
