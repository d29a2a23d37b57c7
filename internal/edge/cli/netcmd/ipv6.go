package netcmd

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// addressesPoll is how often the command asks whether all nodes and tasks have their addresses.
const addressesPoll = 500 * time.Millisecond

func enableIPv6Command(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.EnableIngressIPv6Request)
	c := &cobra.Command{
		Use:   "enable-ipv6",
		Short: "Serve published ports to IPv6 clients",
		Long: `Add IPv6 to the ingress network. Every published port that is not bound to an address then also opens
at the nodes' IPv6 addresses, in ingress and host mode, so check your IPv6 firewall rules first. Tasks
see their clients' addresses. A server must listen on [::], not only on 0.0.0.0, to receive them.

No task restarts. You can interrupt the command and repeat it. It is refused if the swarm has a Docker
Engine, or a node that cannot have IPv6. To undo it, recreate the ingress network.

The command ends with skep net check for the ingress network. The exit code is 1 if that finds a fault.`,
		Example: `  skep net enable-ipv6
  skep net enable-ipv6 --subnet fd00:1::/64`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error { return enableIPv6(c.Context(), a, req) },
	}
	c.Flags().StringVar(&req.Subnet, "subnet", "",
		"internal IPv6 `CIDR` of the network, which no host or client may use (default: a generated ULA /64)")
	return c
}

func enableIPv6(ctx context.Context, a *cmdutil.App, req *skepv1.EnableIngressIPv6Request) error {
	enable := cmdutil.With((*skepclient.Client).EnableIngressIPv6, req)
	resp, err := cmdutil.Call(ctx, a, enable)
	if err != nil {
		return err
	}
	changed := resp.GetChanged()
	if changed {
		a.Infof("network %s now has the IPv6 subnet %s", resp.GetNetwork(), resp.GetSubnet())
	} else {
		a.Infof("network %s already has the IPv6 subnet %s", resp.GetNetwork(), resp.GetSubnet())
	}
	for resp.GetPending() > 0 {
		if err := backoff.Sleep(ctx, addressesPoll); err != nil {
			return err
		}
		resp, err = cmdutil.Call(ctx, a, enable)
		if err != nil {
			return err
		}
	}
	resp.Changed = changed
	// A node answers a check once it has applied the updates before it.
	check := &skepv1.CheckNetworksRequest{Target: resp.GetNetwork()}
	report, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).CheckNetworks, check))
	if err != nil {
		return err
	}
	printNetworks(a, report)
	if err := a.PrintResponse(resp, nil); err != nil {
		return err
	}
	if slices.ContainsFunc(report.GetNodes(), hasUnrepairedProblems) {
		return cmdutil.ExitError{Code: 1}
	}
	a.Infof("published ports serve IPv6 clients, if their servers listen on [::]")
	return nil
}

// hasUnrepairedProblems is hasProblems without the differences that the check has repaired.
func hasUnrepairedProblems(n *skepv1.NodeNetworks) bool {
	remains := func(x *skepv1.NetworkDifference) bool { return !x.GetMended() }
	return n.GetMissing() || n.GetError() != "" || len(n.GetPaths()) > 0 || slices.ContainsFunc(n.GetDifferences(), remains)
}
