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
		RunE: func(c *cobra.Command, given []string) error {
			return setPaused(c.Context(), a, &skepv1.SetPausedRequest{ServiceId: given[0], Paused: true})
		},
	}
}

func resumeCommand(a *cmdutil.App) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "resume SERVICE",
		Short: "Resume a paused update or schedule",
		Long: `Resume an update or rollback that was paused by skep pause or by task failures. The failure count is
reset, and the slots that had failed must run before another task stops.

An update also waits if stopping a task would leave too few, as skep.stay and skep.min-ready require.
With --force, it no longer waits for slots that are down or have failed.

For a scheduled job, resume the schedule. Runs that were due during the pause are skipped.`,
		Example: `  skep resume shop_web`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return setPaused(c.Context(), a, &skepv1.SetPausedRequest{ServiceId: given[0], Force: force})
		},
	}
	c.Flags().BoolVar(&force, "force", false, "proceed although other slots are down or have failed")
	return c
}

func setPaused(ctx context.Context, a *cmdutil.App, req *skepv1.SetPausedRequest) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).SetPaused, req), func(answer *skepv1.SetPausedResponse) error {
		a.Infof("service %s: %s", req.GetServiceId(), answer.GetState())
		return nil
	})
}
