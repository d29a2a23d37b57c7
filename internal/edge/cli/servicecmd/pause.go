package servicecmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func pauseCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "pause SERVICE",
		Short: "Pause the update of a service, or the schedule of a job",
		Long: `Pause the update or rollback of a service. Tasks already replaced are kept, and no more are replaced.
Running tasks are not affected. Continue with skep resume, or revert with skep rollback.

For a scheduled job, pause the schedule. A run in progress continues.`,
		Example: `  skep pause shop_web`,
		Args:    cmdutil.Args(1, 1),
		RunE:    func(c *cobra.Command, given []string) error { return setPaused(c.Context(), a, given[0], true) },
	}
}

func resumeCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "resume SERVICE",
		Short: "Resume a paused update or schedule",
		Long: `Resume an update or rollback that was paused by skep pause or by task failures. The failure count is
reset.

For a scheduled job, resume the schedule. Runs that were due during the pause are not made up.`,
		Example: `  skep resume shop_web`,
		Args:    cmdutil.Args(1, 1),
		RunE:    func(c *cobra.Command, given []string) error { return setPaused(c.Context(), a, given[0], false) },
	}
}

func setPaused(ctx context.Context, a *cmdutil.App, service string, paused bool) error {
	req := &skepv1.SetPausedRequest{ServiceId: service, Paused: paused}
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).SetPaused, req), func(answer *skepv1.SetPausedResponse) error {
		a.Infof("service %s: %s", service, answer.GetState())
		return nil
	})
}
