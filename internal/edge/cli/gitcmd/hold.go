package gitcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func holdCommand(a *cmdutil.App) *cobra.Command {
	var off bool
	c := &cobra.Command{
		Use:   "hold STACK",
		Short: "Hold the commits that would hide a stack's data",
		Long: `Hold each commit that would replace or remove the volume of a service, or turn it into a copy of the
project's files, until an operator runs skep git sync --accept.

That is the default. Otherwise, such a commit is deployed with a warning.`,
		Example: `  skep git hold shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req, effect := &skepv1.ControlGitRequest{Stack: given[0], Hold: skepv1.ControlGitRequest_HOLD_ON}, "holds"
			if off {
				req.Hold, effect = skepv1.ControlGitRequest_HOLD_OFF, "deploys"
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ControlGit, req), func(*skepv1.GitInfo) error {
				a.Infof("stack %s %s commits that need consent", given[0], effect)
				return nil
			})
		},
	}
	c.Flags().BoolVar(&off, "off", false, "deploy such commits with a warning, including one that is held now")
	return c
}
