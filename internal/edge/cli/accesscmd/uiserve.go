package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func uiServeCommand(a *cmdutil.App) *cobra.Command {
	var allow []string
	var off, hooksOnly bool
	c := &cobra.Command{
		Use:   "serve [NAME]",
		Short: "Serve the web UI at a host name",
		Long: `Serve the web UI at a host name, with an automatic certificate. Every manager that runs the HTTPS router
serves it, so run skep https enable first. Workers refuse the name, and never receive its key.

No service can use the name, or a wildcard or supplied certificate that covers it. Names below .localhost,
.test and .internal get their certificate from the local authority.

Settings that you omit keep their values. Without a name or a flag, the command shows the current state.`,
		Example: `  skep ui serve admin.example.com
  skep ui serve --allow 203.0.113.0/24 --allow 2001:db8::/32
  skep ui serve
  skep ui serve --off`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, names []string) error {
			setsAllow, setsHooksOnly := c.Flags().Changed("allow"), c.Flags().Changed("hooks-only")
			changes := len(names) > 0 || setsAllow || setsHooksOnly
			if off && changes {
				return errors.New("--off takes no name and no other setting")
			}
			request := func(api *skepclient.Client, ctx context.Context) (*skepv1.ServeUIResponse, error) {
				if off {
					return api.ServeUI(ctx, new(skepv1.ServeUIRequest))
				}
				current, err := api.ServedUI(ctx)
				if err != nil || !changes {
					return current, err
				}
				if len(names) == 0 && current.GetUi() == nil {
					return nil, errors.New("the web UI has no name yet: specify one, as in `skep ui serve admin.example.com`")
				}
				ui := cmp.Or(current.GetUi(), new(skepv1.UISettings))
				if len(names) > 0 {
					ui.Host = names[0]
				}
				if setsAllow {
					ui.Allow = allow
				}
				if setsHooksOnly {
					ui.HooksOnly = hooksOnly
				}
				return api.ServeUI(ctx, &skepv1.ServeUIRequest{Ui: ui})
			}
			return cmdutil.Show(c.Context(), a, request, func(r *skepv1.ServeUIResponse) error { return printServedUI(c.Context(), a, r) })
		},
	}
	c.Flags().StringSliceVar(&allow, "allow", nil, "admit only clients in this address `range`; repeatable; \"\" admits all")
	c.Flags().BoolVar(&hooksOnly, "hooks-only", false, "serve only the webhooks of skep git hook; --hooks-only=false adds the pages")
	c.Flags().BoolVar(&off, "off", false, "stop serving the name, end its sessions, and discard its certificate and settings")
	return c
}

func printServedUI(ctx context.Context, a *cmdutil.App, r *skepv1.ServeUIResponse) error {
	if r.GetUi() == nil {
		a.Infof("The web UI is not served at a name. To serve it, run: skep ui serve NAME")
	}
	if r.GetUrl() != "" {
		certificate := r.GetCertificate()
		a.Infof("URL:          %s", r.GetUrl())
		clients := cmp.Or(strings.Join(r.GetUi().GetAllow(), ", "), "all")
		if r.GetUi().GetHooksOnly() {
			clients = "only the webhooks of skep git hook"
		}
		a.Infof("Clients:      %s", clients)
		a.Infof("Certificate:  %s (%s): %s", certificate.GetState(), certificate.GetSource(), strings.Join(certificate.GetNotes(), "; "))
		printUIRecords(a, r)
	}
	if r.GetUrl() != "" && !r.GetUi().GetHooksOnly() {
		if err := printRedirectURIs(ctx, a, r.GetUrl()); err != nil {
			return err
		}
	}
	for _, w := range r.GetWarnings() {
		a.Infof("warning: %s", w)
	}
	return nil
}

// printUIRecords prints the DNS records that the name needs.
func printUIRecords(a *cmdutil.App, r *skepv1.ServeUIResponse) {
	host := r.GetUi().GetHost()
	if len(r.GetAddresses()) > 0 {
		a.Infof("\nPoint %s only at the managers: %s", host, strings.Join(r.GetAddresses(), ", "))
		a.Infof("These are their addresses in the swarm. If that uses a private network or NAT, use their public addresses.")
	}
	switch {
	case r.GetCaa() != "":
		a.Infof("\nThis DNS record lets only this swarm's ACME account obtain a certificate for the name:\n  %s. CAA %s", host, r.GetCaa())
		if strings.Contains(r.GetCaa(), certs.UnknownIssuer) {
			a.Infof("Replace %s with the domain that your authority documents for CAA records.", certs.UnknownIssuer)
		}
	case r.GetCertificate().GetSource() == certs.ACME:
		a.Infof("\nOnce the swarm has an ACME account, `skep ui serve` prints a CAA record that reserves the name for it.")
	}
}

func printRedirectURIs(ctx context.Context, a *cmdutil.App, origin string) error {
	all, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListProviders, false))
	if err != nil {
		return err
	}
	providers := slices.DeleteFunc(all.GetProviders(), func(p *skepv1.ProviderInfo) bool { return !signin.ForPeople(p.GetProvider()) })
	if len(providers) == 0 {
		a.Infof("\nUsers sign in through a provider (skep sso add), or with a link (skep ui link add).")
		return nil
	}
	a.Infof("\nRegister the redirect URI at each provider:")
	for _, p := range providers {
		a.Infof("  %s: %s%s", p.GetProvider().GetName(), origin, signin.CallbackPath(p.GetProvider()))
	}
	return nil
}
