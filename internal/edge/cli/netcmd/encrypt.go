package netcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func encryptCommand(a *cmdutil.App) *cobra.Command {
	var off bool
	c := &cobra.Command{
		Use:   "encrypt",
		Short: "Encrypt all overlay networks, without restarting any task",
		Long: `Encrypt the traffic between nodes with WireGuard: in every unencrypted overlay network, including the
ingress network, and in all future ones. Tasks keep running, and their connections stay open.

The nodes first set up WireGuard and send test packets through it. If a path is blocked, a node is down,
or the swarm has a Docker Engine, the command changes nothing. Each network gets one of the UDP ports
` + netspec.WireGuardPorts() + `, so allow that range between the nodes. The MTU of the existing networks falls by 80 bytes.

With --off, the swarm may send unencrypted traffic over public addresses, as if it had been created with
skep up --encrypt-all=false. Docker Engines can then join, and status reports no problem. Encrypted
networks stay encrypted.`,
		Example: `  skep net encrypt`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if off {
				return allowUnencrypted(c.Context(), a)
			}
			return encryptNetworks(c.Context(), a)
		},
	}
	c.Flags().BoolVar(&off, "off", false, "encrypt only the new networks that ask for it, even between public addresses")
	return c
}

func encryptNetworks(ctx context.Context, a *cmdutil.App) error {
	a.Infof("testing the encrypted paths; nothing changes unless all of them work")
	request := cmdutil.With((*skepclient.Client).EncryptNetworks, new(skepv1.EncryptNetworksRequest))
	return cmdutil.Show(ctx, a, request, func(done *skepv1.EncryptNetworksResponse) error {
		if len(done.GetNetworks()) == 0 {
			a.Infof("all overlay networks are already encrypted")
		} else {
			a.Infof("encrypted %s: %s", phrase.Plural(len(done.GetNetworks()), "network"), strings.Join(done.GetNetworks(), ", "))
		}
		a.Infof("new networks are encrypted too: keep UDP ports %d-%d open between the nodes", done.GetFirstPort(), done.GetLastPort())
		return nil
	})
}

func allowUnencrypted(ctx context.Context, a *cmdutil.App) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	if err := cmdutil.AllowUnencrypted(ctx, d); err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(map[string]bool{"encrypt_all": false})
	}
	a.Infof("new overlay networks are unencrypted unless they ask for encryption; encrypted networks stay encrypted")
	return nil
}
