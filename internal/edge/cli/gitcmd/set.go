package gitcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// safeguards are the flags that `skep git add` and `skep git set` share.
type safeguards struct {
	onFailure string
	protect   bool
}

func (s *safeguards) addFlags(c *cobra.Command) {
	c.Flags().StringVar(&s.onFailure, "on-failure", "",
		"after a failed rollout: rollback restores the stateless services, stop leaves them (new connections: rollback)")
	c.Flags().BoolVar(&s.protect, "protect", false, "ask before a deployment by hand; --protect=false only warns (new connections: true)")
}

// values returns the settings, which are nil unless their flags were given.
func (s *safeguards) values(c *cobra.Command) (rollsBack, protect *bool, _ error) {
	if c.Flags().Changed("on-failure") {
		if s.onFailure != "rollback" && s.onFailure != "stop" {
			return nil, nil, fmt.Errorf("--on-failure %q must be rollback or stop", s.onFailure)
		}
		rollsBack = new(s.onFailure == "rollback")
	}
	if c.Flags().Changed("protect") {
		protect = &s.protect
	}
	return rollsBack, protect, nil
}

func setCommand(a *cmdutil.App) *cobra.Command {
	var flags safeguards
	c := &cobra.Command{
		Use:   "set STACK",
		Short: "Change the rollback and the protection of a connection",
		Long: `Change these two settings of a connection, and keep all others. Both are on by default.

With --on-failure rollback, the services of a failed commit go back to their previous versions. Services
that write to a volume or a bind mount do not, and neither do jobs, migrations, new services and services
with their own failure_action. Scheduled jobs and services that start first do.

With --protect, skep deploy and the web UI ask before they replace the commit that runs. Scripts need
skep deploy --override-git. This prevents mistakes, and is not a permission.`,
		Example: `  skep git set shop --on-failure rollback --protect`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			req := &skepv1.ControlGitRequest{Stack: given[0]}
			req.RollsBack, req.Protect, err = flags.values(c)
			if err != nil {
				return err
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ControlGit, req), func(info *skepv1.GitInfo) error {
				printRows(a, safeguardRows(info))
				return nil
			})
		},
	}
	flags.addFlags(c)
	c.MarkFlagsOneRequired("on-failure", "protect")
	return c
}
