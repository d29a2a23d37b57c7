package servicecmd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// This file has the commands of docker secret, for machines without the docker client.

func secretCreateCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "create SECRET [FILE]",
		Short:   "Create a secret",
		Long:    `Create a secret with the value in a file, or on standard input. A compose file uses it with external: true.`,
		Example: `  skep secret create shop_db_password < password.txt`,
		Args:    cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) > 1 && given[1] != "-" {
				f, err := os.Open(given[1])
				if err != nil { // without the argument, which may be the value
					return fmt.Errorf("read the file of secret %s: %w", given[0], errors.Unwrap(err))
				}
				defer f.Close() //nolint:errcheck // only read
				a.In = f
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: given[0]}}
			spec.Data, err = readSecret(a, c, given[0])
			if err != nil {
				return err
			}
			created, err := d.SecretCreate(c.Context(), client.SecretCreateOptions{Spec: spec})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(map[string]string{"id": created.ID, "name": given[0]})
			}
			a.Infof("created secret %s", given[0])
			return nil
		},
	}
}

func secretLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List secrets",
		Long:    `List the secrets of the swarm. No command shows their values.`,
		Example: `  skep secret ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			list, err := d.SecretList(c.Context(), client.SecretListOptions{})
			if err != nil {
				return err
			}
			slices.SortFunc(list.Items, func(x, y swarm.Secret) int { return strings.Compare(x.Spec.Name, y.Spec.Name) })
			if a.JSON {
				return a.PrintJSON(append([]swarm.Secret{}, list.Items...))
			}
			var rows [][]string
			for _, s := range list.Items {
				rows = append(rows, []string{s.Spec.Name, cmdutil.Ago(s.CreatedAt)})
			}
			return a.Table([]string{"SECRET", "CREATED"}, rows)
		},
	}
}

func secretRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "rm SECRET…",
		Short:   "Remove secrets",
		Long:    `Remove secrets that no service uses.`,
		Example: `  skep secret rm shop_db_password`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var errs []error
			for _, name := range given {
				if _, err := d.SecretRemove(c.Context(), name, client.SecretRemoveOptions{}); err != nil {
					errs = append(errs, err)
					continue
				}
				a.Infof("removed secret %s", name)
			}
			return errors.Join(errs...)
		},
	}
}
