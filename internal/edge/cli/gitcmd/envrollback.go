package gitcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func envRollbackCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rollback STACK NAME…",
		Short: "Roll stored variables back to the values that last worked",
		Long: `Roll each variable back to its newest earlier value with which a deployment has succeeded, or to the previous
one if there is none. If the services have been rolled back to a still earlier value, it restores that.
Until the variable changes again, repeating the command changes nothing.

Services get the values with the next deployment, or with skep env apply if the stack follows a git branch.

You become the author of the values, as with skep env set. But an admin does not adopt an operator's value
in this way: it stays the operator's.`,
		Example: `  skep env rollback shop DB_PASSWORD`,
		Args:    cmdutil.Args(2, -1),
		RunE: func(c *cobra.Command, given []string) error {
			stack, names := given[0], given[1:]
			list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListVariablesForDeployment, stack))
			if err != nil {
				return err
			}
			req := &skepv1.SetVariablesRequest{Stack: stack, Restore: names}
			if err := changeVariables(c.Context(), a, req, "restored the previous value of"); err != nil {
				return err
			}
			for _, v := range list.GetStacks() {
				for _, name := range names {
					author, isRepeated := v.GetPrevious()[name].GetAuthor(), v.GetChanges()[name].GetRollback()
					if list.GetAdmin() && variables.IsOperator(author) && !isRepeated {
						a.Infof("note: %s is again the value of an operator, %s: check it with `skep env ls %s --values`, and adopt it with "+
							"`skep env set %[3]s %[1]s=VALUE` if a deployment asks for that", name, author.GetUser(), stack)
					}
				}
			}
			return nil
		},
	}
}
