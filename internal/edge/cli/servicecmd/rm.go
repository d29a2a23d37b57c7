package servicecmd

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func rmCommand(a *cmdutil.App) *cobra.Command {
	var detach bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "rm STACK…",
		Short: "Remove stacks",
		Long: `Remove stacks: their services, secrets, configs and networks. The command waits until their tasks are
gone. Volumes stay, with their data.`,
		Example: `  skep rm shop`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, _, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			for _, stack := range given {
				if err := removeStack(ctx, a, d, stack); err != nil {
					return err
				}
			}
			for _, stack := range given {
				if detach {
					break
				}
				if err := awaitGone(ctx, a, d, stack); err != nil {
					return cmdutil.Hint(err, "the stacks are removed; a task on a node that is down stops when the node returns: see `docker node ls`")
				}
			}
			return nil
		},
	}
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks are gone")
	c.Flags().DurationVar(&timeout, "timeout", 2*time.Minute, "give up waiting after this time")
	return c
}

func removeStack(ctx context.Context, a *cmdutil.App, d *client.Client, stack string) error {
	objects, err := deploy.ObjectsOf(ctx, d, stack)
	if err != nil {
		return err
	}
	if len(objects) == 0 {
		return noStack(ctx, d, stack)
	}
	return deploy.Remove(ctx, d, stack, objects, a.Infof)
}

// noStack returns the error for an unknown stack, with a hint at what the name may refer to.
func noStack(ctx context.Context, d *client.Client, stack string) error {
	if _, err := d.ServiceInspect(ctx, stack, client.ServiceInspectOptions{}); err == nil {
		return fmt.Errorf("%s is a service, not a stack: remove it with `docker service rm %s`", stack, stack)
	}
	return fmt.Errorf("there is no stack %s: `skep ls` lists all services", stack)
}

// awaitGone waits until no task of the stack is left running.
func awaitGone(ctx context.Context, a *cmdutil.App, d *client.Client, stack string) error {
	out := a.Live()
	for shown := false; ; shown = true {
		tasks, err := d.TaskList(ctx, client.TaskListOptions{Filters: deploy.StackFilter(stack)})
		if err != nil {
			return fmt.Errorf("list tasks: %w", err)
		}
		left := 0
		for _, t := range tasks.Items {
			if !finished(t.Status.State) {
				left++
			}
		}
		if left > 0 || shown {
			out.Show([]string{"stopping " + planfmt.Plural(left, "task")})
		}
		if left == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s of %s still run: %w", planfmt.Plural(left, "task"), stack, ctx.Err())
		case <-time.After(200 * time.Millisecond):
		}
	}
}
