package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/logins"
)

const registriesPath = "/skep/v1/registries"

func (a *app) registryCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "registry",
		Short: "Manage registry credentials for services",
		Long: `Keep credentials of private registries in the swarm. Its services then pull from them without
--with-registry-auth, whoever deploys them and from wherever. A node gets the credentials only with a
task whose image needs them. To pull or push on this machine, use docker login.`,
		Example: `  skep registry login registry.example
  skep registry ls
  skep registry logout registry.example`,
	}
	c.AddCommand(a.registryLoginCommand(), a.registryLsCommand(), a.registryLogoutCommand())
	return c
}

func (a *app) registryLoginCommand() *cobra.Command {
	var (
		user, stack      string
		stdin, unchecked bool
	)
	c := &cobra.Command{
		Use:   "login [REGISTRY]",
		Short: "Store credentials for a registry",
		Long: `Ask for the password of a registry's user, and keep both in the swarm. REGISTRY is written as in the
names of images; without it, Docker Hub is meant. The manager that answers tries the password first.
What the swarm had for the registry is replaced, which restarts no task.

With --stack, only the services of that stack use it. From then on, people who are limited to stacks
can run an image of this registry only if the registry lets them read it: nodes keep what they have
pulled for others.

Give the services an account of their own that can only read. The swarm keeps the password encrypted
on the disks of its managers, and shows it to nobody. A service that was created with
--with-registry-auth goes on with the credentials that it got.`,
		Example: `  skep registry login registry.example -u deploy

  skep registry login registry.example -u shop --stack shop

  # In scripts, and for registries whose passwords expire: run this by cron before they do
  aws ecr get-login-password | skep registry login 123456789012.dkr.ecr.eu-west-1.amazonaws.com -u AWS --password-stdin`,
		Args: args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			l := &skepv1.RegistryLogin{Registry: registryName(given), Username: user, Stack: stack}
			if l.GetUsername() == "" {
				return errors.New("whose password is it? Name the user with --username")
			}
			var err error
			if stdin {
				var text []byte
				text, err = io.ReadAll(io.LimitReader(a.In, 64<<10))
				l.Password = strings.TrimRight(string(text), "\r\n")
			} else {
				l.Password, err = a.askSecret(fmt.Sprintf("password of %s at %s:", user, l.GetRegistry()))
			}
			if err != nil {
				return fmt.Errorf("read password: %w", err)
			}
			if l.GetPassword() == "" {
				return errors.New("the password is empty")
			}
			query := url.Values{}
			if unchecked {
				query.Set("unchecked", "1")
			}
			var answer skepv1.SetLoginResponse
			d, data, err := a.ask(c.Context(), http.MethodPost, registriesPath, query, l, &answer)
			if err != nil {
				return err
			}
			defer d.Close() //nolint:errcheck // only idle connections
			if a.json {
				return a.printJSON(json.RawMessage(data))
			}
			whose := "services"
			if stack != "" {
				whose += " of the stack " + stack
			}
			a.say("%s can pull from %s as %s", whose, l.GetRegistry(), user)
			return nil
		},
	}
	c.Flags().StringVarP(&user, "username", "u", "", "user of the registry")
	c.Flags().StringVar(&stack, "stack", "", "stack whose services use it (default all services)")
	c.Flags().BoolVar(&stdin, "password-stdin", false, "read the password from standard input")
	c.Flags().BoolVar(&unchecked, "unchecked", false, "do not try the password first, for a registry that managers cannot reach")
	return c
}

// registryName returns the registry that an argument names, as names of images have it.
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

func (a *app) registryLsCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the registries that the swarm has credentials for",
		Long:    `List the registries that the swarm has credentials for, with the user and when they were last set.`,
		Example: `  skep registry ls`,
		Args:    args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			var answer skepv1.ListLoginsResponse
			d, data, err := a.ask(c.Context(), http.MethodGet, registriesPath, nil, nil, &answer)
			if err != nil {
				return err
			}
			defer d.Close() //nolint:errcheck // only idle connections
			if a.json {
				return a.printJSON(json.RawMessage(data))
			}
			var rows [][]string
			for _, l := range answer.GetLogins() {
				rows = append(rows, []string{l.GetRegistry(), l.GetUsername(), cmp.Or(l.GetStack(), "all"), l.GetChanged().AsTime().Local().Format(time.DateTime)})
			}
			return a.table([]string{"REGISTRY", "USER", "STACK", "CHANGED"}, rows)
		},
	}
}

func (a *app) registryLogoutCommand() *cobra.Command {
	var stack string
	c := &cobra.Command{
		Use:   "logout [REGISTRY]",
		Short: "Remove the credentials for a registry",
		Long: `Forget the credentials that the swarm has for a registry, Docker Hub if none is named. Tasks run on. New
ones cannot pull a private image from there unless their service has credentials of its own.`,
		Example: `  skep registry logout registry.example`,
		Args:    args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			name := registryName(given)
			var answer skepv1.RemoveLoginResponse
			d, _, err := a.ask(c.Context(), http.MethodDelete, registriesPath+"/"+url.PathEscape(name), url.Values{"stack": {stack}}, nil, &answer)
			if err != nil {
				return err
			}
			a.say("%s", name)
			return d.Close()
		},
	}
	c.Flags().StringVar(&stack, "stack", "", "stack whose own credentials are meant (default those of all services)")
	return c
}
