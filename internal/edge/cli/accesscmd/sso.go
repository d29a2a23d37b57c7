package accesscmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/signin"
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
	c.AddCommand(ssoAddCommand(a), ssoLsCommand(a), ssoRotateCommand(a), ssoRmCommand(a))
	return c
}

func describeClients(p *skepv1.IdentityProvider) string {
	if p.GetHasSecret() {
		return "people (client " + p.GetClientId() + ", with a secret)"
	}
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
				warnOfProvider(a, info)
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

func warnOfProvider(a *cmdutil.App, info *skepv1.ProviderInfo) {
	for _, text := range info.GetWarnings() {
		a.Warn("provider " + info.GetProvider().GetName() + ": " + text)
	}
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
