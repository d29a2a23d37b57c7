package servicecmd

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func promoteCommand(a *cmdutil.App) *cobra.Command {
	var detach bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "promote SERVICE",
		Short: "Promote the canaries of a service",
		Long: `Continue the update of a service whose canaries are ready, and wait until all its tasks are replaced. With
the label skep.canary=all, the traffic switches to the new tasks at once. To remove the canaries instead,
run skep rollback.`,
		Example: `  skep promote shop_web`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			promoted, err := cmdutil.Send(c.Context(), d, cmdutil.With((*skepclient.Client).Promote, given[0]))
			if err != nil {
				if _, noNode := d.NodeInspect(c.Context(), given[0], client.NodeInspectOptions{}); noNode == nil {
					return fmt.Errorf("%s is a node, and `skep promote` promotes the canaries of a service: "+
						"to make the node a manager, run `skep nodes promote %[1]s`", given[0])
				}
				return err
			}
			a.Infof("service %s: promoted", given[0])
			if err := a.PrintResponse(promoted, nil); err != nil || detach {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			return deploy.Wait(ctx, d, []string{promoted.GetServiceId()}, a.Live().Show)
		},
	}
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks run")
	c.Flags().DurationVar(&timeout, "timeout", 5*time.Minute, "give up waiting after this time")
	return c
}
