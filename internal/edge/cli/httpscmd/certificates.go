package httpscmd

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func renewCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.RenewCertificatesRequest)
	c := &cobra.Command{
		Use:   "renew [HOST]",
		Short: "Request a new certificate now",
		Long: `Request a new certificate with a new key. Certificates renew themselves, so you need this only to retry
at once after fixing a problem, or with --all to replace every key after a routing node was compromised.

The current certificate is served until the new one is issued, and is not revoked. The request waits if
it would exceed a limit of the authority. The command does not wait: skep status reports failures.`,
		Example: `  skep https renew shop.example.com
  skep https renew --all`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, hosts []string) error {
			req.Host = strings.Join(hosts, "")
			if req.GetAll() == (req.GetHost() != "") {
				return errors.New("specify either a host or --all")
			}
			request := cmdutil.With((*skepclient.Client).RenewCertificates, req)
			return cmdutil.Show(c.Context(), a, request, func(r *skepv1.RenewCertificatesResponse) error {
				if len(r.GetCertificates()) == 0 {
					a.Infof("No service has a route.")
				}
				for _, status := range r.GetCertificates() {
					a.Infof("%s: %s\n  %s", status.GetHost(), status.GetState(), strings.Join(status.GetNotes(), "\n  "))
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&req.All, "all", false, "renew the certificates of all hosts")
	return c
}

func rootCommand(a *cmdutil.App) *cobra.Command {
	var rotate, yes bool
	c := &cobra.Command{
		Use:   "root",
		Short: "Print or replace the root certificate of the local authority",
		Long: `Print the root certificate of the swarm's local authority, in PEM form. Clients must trust it to accept
the certificates of localhost and of names below .localhost, .test and .internal. It is valid for no other
name, and is unrelated to the authority that certifies nodes.

--rotate replaces the root, and within seconds its certificates. Clients then need the new root, and must
remove the old one. Certificates from other authorities stay.`,
		Example: `  skep https root > root.pem
  skep https root --rotate`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if rotate {
				return rotateRoot(c.Context(), a, yes)
			}
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).LocalRoot, func(r *skepv1.GetLocalRootResponse) error {
				_, err := io.WriteString(cmdutil.Raw(a.Out), r.GetCertificate())
				return err
			})
		},
	}
	c.Flags().BoolVar(&rotate, "rotate", false, "replace the root and its certificates")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

func rotateRoot(ctx context.Context, a *cmdutil.App, yes bool) error {
	a.Infof("Clients will refuse the certificates of the local authority until they trust its new root.")
	if err := a.Confirm(yes); err != nil {
		return err
	}
	return cmdutil.Show(ctx, a, (*skepclient.Client).RotateLocalRoot, func(*skepv1.GetLocalRootResponse) error {
		a.Infof("The local authority was replaced. `skep https root` prints the new root: install it in place of the old one.")
		return nil
	})
}
