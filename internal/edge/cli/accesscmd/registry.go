package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func registryCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "registry",
		Short: "Manage registry credentials for services",
		Long: `Store credentials for private registries in the swarm. Services then pull from them without
--with-registry-auth, regardless of who deploys them and from where. A node receives the credentials
only with a task whose image needs them. To pull or push on this host, use docker login.`,
		Example: `  skep registry login registry.example
  skep registry ls
  skep registry logout registry.example`,
	}
	c.AddCommand(registryLoginCommand(a), registryLsCommand(a), registryLogoutCommand(a))
	return c
}

func registryLoginCommand(a *cmdutil.App) *cobra.Command {
	var (
		user, stack      string
		stdin, unchecked bool
	)
	c := &cobra.Command{
		Use:   "login [REGISTRY]",
		Short: "Store credentials for a registry",
		Long: `Prompt for a registry user's password, and store the credentials in the swarm. REGISTRY is written
as in image names; the default is Docker Hub. The connected manager verifies the password first.
Existing credentials for the registry are replaced, without restarting any task.

With --stack, only the services of that stack use the credentials. From then on, users who are
limited to stacks can run an image from this registry only if the registry grants them read access,
because nodes cache images pulled for other users.

Use a dedicated read-only account. The swarm stores the password encrypted on the managers' disks
and never shows it. A service created with --with-registry-auth uses its own credentials first,
and this login if the registry denies them.`,
		Example: `  skep registry login registry.example -u deploy

  skep registry login registry.example -u shop --stack shop

  # In scripts; if the registry's passwords expire, run this from cron before they do
  aws ecr get-login-password | skep registry login 123456789012.dkr.ecr.eu-west-1.amazonaws.com -u AWS --password-stdin`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			l := &skepv1.RegistryLogin{Registry: registryName(given), Username: user, Stack: stack}
			if l.GetUsername() == "" {
				return errors.New("no user given: name one with --username")
			}
			var err error
			if stdin {
				var text []byte
				text, err = io.ReadAll(io.LimitReader(a.In, 64<<10))
				l.Password = strings.TrimRight(string(text), "\r\n")
			} else {
				l.Password, err = a.AskSecret(fmt.Sprintf("password of %s at %s:", user, l.GetRegistry()))
			}
			if err != nil {
				return fmt.Errorf("read password: %w", err)
			}
			if l.GetPassword() == "" {
				return errors.New("the password is empty")
			}
			login := func(api *skepclient.Client, ctx context.Context) (*skepv1.SetLoginResponse, error) {
				return api.SetLogin(ctx, l, unchecked)
			}
			return cmdutil.Show(c.Context(), a, login, func(*skepv1.SetLoginResponse) error {
				whose := "services"
				if stack != "" {
					whose += " of the stack " + stack
				}
				a.Infof("%s can pull from %s as %s", whose, l.GetRegistry(), user)
				return nil
			})
		},
	}
	c.Flags().StringVarP(&user, "username", "u", "", "user of the registry")
	c.Flags().StringVar(&stack, "stack", "", "stack whose services use the credentials (default all services)")
	c.Flags().BoolVar(&stdin, "password-stdin", false, "read the password from standard input")
	c.Flags().BoolVar(&unchecked, "unchecked", false, "do not verify the password, for a registry that managers cannot reach")
	return c
}

// registryName returns the registry that an argument names, as spelled in image names.
func registryName(given []string) string {
	if len(given) == 0 {
		return logins.Hub
	}
	name := given[0]
	if _, rest, ok := strings.Cut(name, "://"); ok {
		name = rest
	}
	name, _, _ = strings.Cut(strings.TrimSpace(name), "/")
	return logins.Registry(strings.ToLower(name) + "/image")
}

func registryLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the registries that the swarm has credentials for",
		Long:    `List the registries that the swarm has credentials for, with the user and when they were last set.`,
		Example: `  skep registry ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListLogins, func(answer *skepv1.ListLoginsResponse) error {
				var rows [][]string
				for _, l := range answer.GetLogins() {
					rows = append(rows, []string{
						l.GetRegistry(), l.GetUsername(), cmp.Or(l.GetStack(), "all"), l.GetChanged().AsTime().Local().Format(time.DateTime),
					})
				}
				return a.Table([]string{"REGISTRY", "USER", "STACK", "CHANGED"}, rows)
			})
		},
	}
}

func registryLogoutCommand(a *cmdutil.App) *cobra.Command {
	var stack string
	c := &cobra.Command{
		Use:   "logout [REGISTRY]",
		Short: "Remove the credentials for a registry",
		Long: `Remove the swarm's credentials for a registry, Docker Hub by default. Running tasks are not affected.
New tasks cannot pull private images from it unless their service has its own credentials.`,
		Example: `  skep registry logout registry.example`,
		Args:    cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			name := registryName(given)
			_, err := cmdutil.Call(c.Context(), a,
				cmdutil.With((*skepclient.Client).RemoveLogin, &skepv1.RemoveLoginRequest{Registry: name, Stack: stack}))
			if err != nil {
				return err
			}
			a.Infof("%s", name)
			return nil
		},
	}
	c.Flags().StringVar(&stack, "stack", "", "stack whose credentials to remove (default those for all services)")
	return c
}
