package httpscmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func rotateAccountCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.RenewAccountRequest)
	c := &cobra.Command{
		Use:   "rotate-account",
		Short: "Give the ACME account a new key, or replace the account",
		Long: `Give the swarm's ACME account a new key, for example after a manager's disk or a backup was exposed. The
account keeps its URL, its limits and its external account. Certificates are not affected.

With --replace, a new account is registered and the old one is deactivated, which cannot be undone. CAA
records that name the account must then be updated. If the authority accepts an external account only
once, run skep https enable --eab with new credentials instead.

The command waits up to 10 seconds for the authority. The leader keeps trying after that, and skep status
reports a failure.`,
		Example: `  skep https rotate-account
  skep https rotate-account --replace`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).RenewAccount, req), func(r *skepv1.RenewAccountResponse) error {
				switch {
				case r.GetPending():
					a.Infof("The authority has not answered yet. The leader keeps trying, and skep status reports a failure.")
				case r.GetAccount() == "":
					a.Infof("The swarm has no account yet. It will register one with a new key.")
				case req.GetReplace():
					a.Infof("The swarm uses the new account %s, and has deactivated the former one.", r.GetAccount())
				default:
					a.Infof("The swarm uses the account %s, with a new key.", r.GetAccount())
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&req.Replace, "replace", false, "register a new account, and deactivate the old one")
	return c
}
