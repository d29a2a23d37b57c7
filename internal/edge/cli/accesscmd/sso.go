package accesscmd

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/core/signin"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func ssoCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "sso",
		Short: "Manage the identity providers for single sign-on",
		Long: `Let CI jobs and people sign in with OpenID Connect, instead of giving them a permanent key. Add their
provider, then a user with the claims that their tokens must have. They run skep login with that user's
login file.`,
		Example: `  skep sso add github --issuer https://token.actions.githubusercontent.com
  skep user add ci --role operator --stack shop --sso github \
    --claim repository_id=4711 --claim environment=production -o shop.login
  skep sso ls`,
	}
	c.AddCommand(ssoAddCommand(a), ssoLsCommand(a), ssoRmCommand(a))
	return c
}

func ssoAddCommand(a *cmdutil.App) *cobra.Command {
	var caFile string
	p := new(skepv1.IdentityProvider)
	req := &skepv1.AddProviderRequest{Provider: p}
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Add an identity provider",
		Long: `Add an OpenID Connect provider, which the managers must be able to reach. By itself, it grants no access.

Without --client-id, it is for the tokens of CI jobs. With --client-id, people sign in with a browser:
register a public client with the redirect URI http://127.0.0.1/callback/HOST at the provider, where
HOST is the host name of the issuer.

--replace replaces all settings of a provider. Its users then need new login files, and another issuer
or client ID revokes their certificates.`,
		Example: `  skep sso add github --issuer https://token.actions.githubusercontent.com
  skep sso add gitlab --issuer https://gitlab.com
  skep sso add corp --issuer https://id.example.com --client-id skep --scope groups`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			p.Name = given[0]
			if p.GetIssuer() == "" {
				return fmt.Errorf("provider %s needs --issuer: the URL that its tokens have in the claim iss", p.GetName())
			}
			if c.Flags().Changed("client-id") && p.GetClientId() == "" {
				return errors.New("--client-id is empty: name the client for people, or remove the flag for CI jobs")
			}
			if c.Flags().Changed("ca-file") {
				if p.Ca, err = readCAFile(caFile); err != nil {
					return err
				}
			}
			if err := signin.CheckProvider(p); err != nil {
				return err
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AddProvider, req), func(info *skepv1.ProviderInfo) error {
				a.Infof("Provider %s is ready for %s.", p.GetName(), describeClients(p))
				if signin.ForPeople(p) {
					a.Infof("Its client needs the redirect URI http://127.0.0.1%s", signin.CallbackPath(p))
				}
				if len(info.GetUsers()) > 0 {
					a.Infof("These users need new login files from `skep user renew NAME`: %s", strings.Join(info.GetUsers(), ", "))
				} else {
					a.Infof("To grant access: skep user add NAME --role operator --stack STACK --sso %s --claim NAME=VALUE", p.GetName())
				}
				return nil
			})
		},
	}
	c.Flags().StringVar(&p.Issuer, "issuer", "", "URL of the provider, as in the claim iss of its tokens")
	c.Flags().StringVar(&p.ClientId, "client-id", "", "ID of the public client with which people sign in")
	c.Flags().StringSliceVar(&p.Scopes, "scope", nil, "scope to request besides openid, email and profile (repeatable)")
	c.Flags().StringVar(&caFile, "ca-file", "", "CA certificates of the provider's server, in PEM (default those of the system)")
	c.Flags().BoolVar(&req.Replace, "replace", false, "replace an existing provider of this name")
	return c
}

func readCAFile(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--ca-file: %w", err)
	}
	if data = pki.NormalizePEM(data); len(data) == 0 {
		return nil, fmt.Errorf("--ca-file: %s has no certificate: name a file in PEM format", path)
	}
	return data, nil
}

func describeClients(p *skepv1.IdentityProvider) string {
	if signin.ForPeople(p) {
		return "people (client " + p.GetClientId() + ")"
	}
	return "CI jobs"
}

func ssoLsCommand(a *cmdutil.App) *cobra.Command {
	var check bool
	c := &cobra.Command{
		Use:   "ls",
		Short: "List the identity providers",
		Long:  `List the identity providers and their users. With --check, fail if the leader cannot use one of them.`,
		Example: `  skep sso ls
  skep sso ls --check`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			answer, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListProviders, check))
			if err != nil {
				return err
			}
			errs := []error{a.PrintResponse(answer, func() error { return printProviders(a, answer.GetProviders()) })}
			for _, info := range answer.GetProviders() {
				if info.GetError() != "" {
					errs = append(errs, fmt.Errorf("provider %s: %s", info.GetProvider().GetName(), info.GetError()))
				}
			}
			return errors.Join(errs...)
		},
	}
	c.Flags().BoolVar(&check, "check", false, "have the leader read the configuration and the keys of each provider")
	return c
}

func printProviders(a *cmdutil.App, list []*skepv1.ProviderInfo) error {
	if len(list) == 0 {
		a.Infof("This swarm has no identity providers. To add one: skep sso add NAME --issuer URL")
		return nil
	}
	var rows [][]string
	for _, info := range list {
		p := info.GetProvider()
		rows = append(rows, []string{p.GetName(), p.GetIssuer(), describeClients(p), cmdutil.OrDash(strings.Join(info.GetUsers(), ","))})
	}
	return a.Table([]string{"PROVIDER", "ISSUER", "FOR", "USERS"}, rows)
}

func ssoRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "rm PROVIDER",
		Short:   "Remove an identity provider",
		Long:    `Remove an identity provider. Remove its users first, which revokes their certificates.`,
		Example: `  skep sso rm github`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			remove := cmdutil.With((*skepclient.Client).RemoveProvider, given[0])
			return cmdutil.Show(c.Context(), a, remove, func(*skepv1.RemoveProviderResponse) error {
				a.Infof("%s", given[0])
				return nil
			})
		},
	}
}
