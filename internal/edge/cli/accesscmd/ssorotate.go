package accesscmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func ssoRotateCommand(a *cmdutil.App) *cobra.Command {
	var secretFile string
	c := &cobra.Command{
		Use:   "rotate PROVIDER --client-secret-file FILE",
		Short: "Replace the client secret of an identity provider",
		Long: `Replace the client secret of a provider, which the managers must be able to reach. Its settings stay, and the
login files and sessions of its users remain valid. If the provider refuses the new secret, the old one stays.`,
		Example: `  skep sso rotate corp --client-secret-file secret.txt`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			p, err := findProvider(c.Context(), a, given[0])
			switch {
			case err != nil:
				return err
			case p == nil:
				return signin.ProviderNotFound(given[0])
			case !p.GetHasSecret(): // a first secret changes the login files
				return fmt.Errorf("provider %s has no client secret to replace: to add one, repeat its `skep sso add` command "+
					"with --replace and --client-secret-file", given[0])
			}
			req := &skepv1.AddProviderRequest{Provider: p, Replace: true}
			req.ClientSecret, err = loadClientSecret(a, p, secretFile)
			if err != nil {
				return err
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AddProvider, req), func(*skepv1.ProviderInfo) error {
				a.Infof("Replaced the client secret of provider %s. Some providers check it only at a sign-in, "+
					"so try one before you delete the old secret.", given[0])
				return nil
			})
		},
	}
	c.Flags().StringVar(&secretFile, "client-secret-file", "", "file with the new secret; - is standard input")
	_ = c.MarkFlagRequired("client-secret-file") // it exists
	return c
}
