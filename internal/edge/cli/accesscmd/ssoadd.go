package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// maxSecretFileBytes is more than any valid secret has.
const maxSecretFileBytes = 64 << 10

// providerOptions are the flags of `skep sso add`.
type providerOptions struct {
	req                *skepv1.AddProviderRequest
	caFile, secretFile string
	noSecret           bool
	port               uint16
}

func ssoAddCommand(a *cmdutil.App) *cobra.Command {
	p := new(skepv1.IdentityProvider)
	o := providerOptions{req: &skepv1.AddProviderRequest{Provider: p}}
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Add an identity provider",
		Long: `Add an OpenID Connect provider, which the managers must be able to reach. By itself, it grants no access.

Without --client-id, it is for the tokens of CI jobs. With --client-id, people sign in with a browser:
register a client at the provider, with the redirect URIs that this command prints. If the client has a
secret, pass it with --client-secret-file. It stays on the managers, and no command shows it.

--replace changes a provider. The settings that you omit stay, and an empty value resets one. The secret
stays for the same issuer and client ID. The provider's users then need new login files, and another issuer
or client ID revokes their certificates. skep sso rotate replaces only the secret.

Some providers send groups only with --scope groups. Google, Entra ID, GitLab and Keycloak refuse that scope.`,
		Example: `  skep sso add github --issuer https://token.actions.githubusercontent.com
  skep sso add gitlab --issuer https://gitlab.com
  skep sso add google --issuer https://accounts.google.com --client-id ID --client-secret-file secret
  skep sso add corp --issuer https://id.example.com --client-id skep`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			p.Name = given[0]
			old, err := o.keepSettings(c, a)
			if err != nil {
				return err
			}
			if err := o.read(c, a); err != nil {
				return err
			}
			keepsSecret := !o.noSecret && old.GetHasSecret() && signin.SameClient(old, p)
			p.HasSecret = p.GetHasSecret() || keepsSecret
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AddProvider, o.req), func(info *skepv1.ProviderInfo) error {
				printAddedProvider(c.Context(), a, p, info.GetUsers())
				warnOfProvider(a, info)
				return nil
			})
		},
	}
	c.Flags().StringVar(&p.Issuer, "issuer", "", "URL of the provider, as in the claim iss of its tokens")
	c.Flags().StringVar(&p.ClientId, "client-id", "", "ID of the client with which people sign in")
	c.Flags().StringVar(&o.secretFile, "client-secret-file", "", "file with the secret of that client; - is standard input")
	c.Flags().BoolVar(&o.noSecret, "no-client-secret", false, "with --replace, remove the secret of the client")
	c.Flags().Uint16Var(&o.port, "callback-port", 0, "local port of skep login, if the provider needs it in the redirect URI (default any)")
	c.Flags().StringSliceVar(&p.Scopes, "scope", nil, "scope to request besides openid, email and profile (repeatable)")
	c.Flags().StringVar(&o.caFile, "ca-file", "", "CA certificates of the provider's server, in PEM (default those of the system)")
	c.Flags().BoolVar(&o.req.Replace, "replace", false, "change an existing provider of this name")
	return c
}

// read completes the request from the flags and their files, and validates it.
func (o *providerOptions) read(c *cobra.Command, a *cmdutil.App) (err error) {
	p := o.req.GetProvider()
	p.HasSecret, p.CallbackPort = c.Flags().Changed("client-secret-file"), uint32(o.port)
	switch {
	case p.GetIssuer() == "":
		return fmt.Errorf("provider %s needs --issuer: the URL that its tokens have in the claim iss", p.GetName())
	case c.Flags().Changed("client-id") && p.GetClientId() == "" && !o.req.GetReplace():
		return errors.New("--client-id is empty: name the client for people, or remove the flag for CI jobs")
	case p.GetHasSecret() && o.noSecret:
		return errors.New("--client-secret-file and --no-client-secret exclude each other")
	}
	if resetsCA := o.req.GetReplace() && o.caFile == ""; c.Flags().Changed("ca-file") && !resetsCA {
		p.Ca, err = readCAFile(o.caFile)
		if err != nil {
			return err
		}
	}
	if err := signin.CheckProvider(p); err != nil || !p.GetHasSecret() {
		return err
	}
	o.req.ClientSecret, err = loadClientSecret(a, p, o.secretFile)
	return err
}

// keepSettings gives a provider the settings of the one that it replaces whose flags were omitted. It returns that one, or
// nil.
func (o *providerOptions) keepSettings(c *cobra.Command, a *cmdutil.App) (old *skepv1.IdentityProvider, err error) {
	p := o.req.GetProvider()
	if o.req.GetReplace() {
		old, err = findProvider(c.Context(), a, p.GetName())
	}
	cmdutil.Keep(c, "issuer", &p.Issuer, old.GetIssuer())
	cmdutil.Keep(c, "client-id", &p.ClientId, old.GetClientId())
	cmdutil.Keep(c, "ca-file", &p.Ca, old.GetCa())
	if signin.ForPeople(p) {
		cmdutil.Keep(c, "callback-port", &o.port, uint16(old.GetCallbackPort()))
		cmdutil.Keep(c, "scope", &p.Scopes, old.GetScopes())
	}
	return old, err
}

// findProvider returns the provider with a name, or nil.
func findProvider(ctx context.Context, a *cmdutil.App, name string) (*skepv1.IdentityProvider, error) {
	answer, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListProviders, false))
	for _, info := range answer.GetProviders() {
		if info.GetProvider().GetName() == name {
			return info.GetProvider(), nil
		}
	}
	return nil, err
}

// loadClientSecret reads and validates the file of --client-secret-file.
func loadClientSecret(a *cmdutil.App, p *skepv1.IdentityProvider, path string) (string, error) {
	secret, err := readClientSecret(a, path)
	if err != nil {
		if failed, ok := errors.AsType[*fs.PathError](err); ok {
			err = failed.Err // the path may be the secret itself
		}
		return "", fmt.Errorf("--client-secret-file: %w: name a file that contains the secret, or - for standard input", err)
	}
	return secret, signin.CheckSecret(p, secret)
}

func readClientSecret(a *cmdutil.App, path string) (string, error) {
	in := a.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer f.Close() //nolint:errcheck // only read
		in = f
	}
	data, err := io.ReadAll(cmdutil.DecodeText(io.LimitReader(in, maxSecretFileBytes)))
	secret := strings.TrimSpace(string(data))
	if err == nil && secret == "" {
		return "", errors.New("it is empty")
	}
	return secret, err
}

func readCAFile(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--ca-file: %w", err)
	}
	data = pki.NormalizePEM(data)
	if len(data) == 0 {
		return nil, fmt.Errorf("--ca-file: %s has no certificate: name a file in PEM format", path)
	}
	return data, nil
}

func printAddedProvider(ctx context.Context, a *cmdutil.App, p *skepv1.IdentityProvider, users []string) {
	a.Infof("Provider %s is ready for %s.", p.GetName(), describeClients(p))
	if p.GetHasSecret() {
		a.Infof("The provider checks the client secret only at a sign-in, so try one.")
	}
	if signin.ForPeople(p) {
		a.Infof("Sign-ins request the scopes %s.", strings.Join(append([]string{"openid", "email", "profile"}, p.GetScopes()...), ", "))
		a.Infof("For skep login, its client needs the redirect URI %s", signin.LoopbackURI(p))
		if origin := signInOrigin(ctx, a); origin != "" {
			a.Infof("For the web UI, it needs the redirect URI %s%s", origin, signin.CallbackPath(p))
		}
	}
	if len(users) > 0 {
		a.Infof("These users need new login files from `skep user renew NAME -o NEW-FILE`: %s", strings.Join(users, ", "))
	} else {
		a.Infof("To grant access: skep user add NAME --role operator --stack STACK --sso %s --claim NAME=VALUE", p.GetName())
	}
}

// signInOrigin returns the origin of the web UI's sign-in page, or "" if there is none.
func signInOrigin(ctx context.Context, a *cmdutil.App) string {
	served, _ := cmdutil.Call(ctx, a, (*skepclient.Client).ServedUI) // the origin is only advice
	if served.GetUi().GetHooksOnly() {
		return ""
	}
	return served.GetUrl()
}
