package netcmd

import (
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func netAllowCommand(a *cmdutil.App) *cobra.Command {
	var off bool
	c := &cobra.Command{
		Use:   "allow",
		Short: "Allow container and swarm traffic through this host's firewalls",
		Long: `Allow container and inter-node traffic through the other firewalls on this node: Docker, ufw,
firewalld, iptables and nftables. If one of them drops forwarded packets, containers cannot reach
anything outside their node and published ports do not respond. If it blocks the swarm's ports, nodes
cannot join and overlay networks do not work. skep status and skep net check report these problems.

The node adds rules to the chains that drop these packets. The rules accept:

  - what is forwarded from or to Skep's own two network links;
  - the ports of overlay networks, encryption and gossip, from the other nodes' addresses only;
  - the ports of the HTTPS router and, in a swarm with --internet, of WireGuard, from any address;
  - on a manager, the port for cluster management, from any address.

The node updates the rules when the swarm changes or the firewall is reloaded, until
skep net allow --off or skep down. Ports that are not published stay closed.

If only firewalld may change its rules, the command prints the firewall-cmd to run and exits with 1.`,
		Example: `  skep net allow
  skep net allow --off`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.ShowFromNode(c.Context(), a, cmdutil.With((*skepclient.Client).SetFirewall, !off),
				func(answer *skepclient.Firewall) error {
					switch {
					case off:
						a.Infof("removed the rules for packets of containers from the other firewalls")
					case len(answer.Chains) == 0:
						a.Infof("no other firewall of this node drops packets of containers; if one does later, the node adds rules to it")
					default:
						a.Infof("added rules that accept packets of containers and other nodes to:")
					}
					for _, chain := range answer.Chains {
						a.Infof("  %s", chain)
					}
					return nil
				})
		},
	}
	c.Flags().BoolVar(&off, "off", false, "remove these rules")
	return c
}
