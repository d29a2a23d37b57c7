package swarmcmd

import (
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func backupClaim(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "claim",
		Short: "Make this swarm the one that a recovery chooses",
		Long: `Begin a new generation of this swarm, and store its state on the targets. A later recovery then chooses this
swarm, and skep status stops reporting a second writer until that writes again.

Each recovery begins a generation too. Run this command on the swarm that stays, once the other is off:
after a rehearsal with the real target, or when an old server has come back. No backup is deleted.`,
		Example: `  skep backup claim`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			generation, err := cmdutil.Call(c.Context(), a, (*skepclient.Client).ClaimBackups)
			if err != nil {
				return err
			}
			a.Infof("this swarm is now generation %s", generation.GetName())
			made := &extraBackups{Snapshots: map[string]string{}}
			if err := made.storeOnTargets(c.Context(), a); err != nil {
				return err
			}
			return a.PrintResponse(generation, nil)
		},
	}
}
