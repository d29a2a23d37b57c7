// Package httpscmd implements `skep https` and `skep maintenance`: the commands for the built-in router, its routes and
// its certificates. It has no state; every command sends requests to a manager.
package httpscmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Command returns `skep https`.
func Command(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "https",
		Short: "Manage the HTTPS router and its certificates",
		Long: `Manage the built-in router, which serves services by host name on every node, with certificates that
renew themselves. An admin enables it once; a service then needs only the label skep.https.`,
		Example: `  skep https enable
  skep https ls
  skep https renew shop.example.com`,
	}
	c.AddCommand(enableCommand(a), disableCommand(a), lsCommand(a), renewCommand(a), rotateAccountCommand(a), rootCommand(a),
		grantCommand(a), revokeCommand(a))
	return c
}
