package servicecmd

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func secretCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "secret",
		Short: "Create, list, rotate and remove secrets",
		Long:  `Manage secrets as docker secret does, and replace the value of a secret while services use it.`,
		Example: `  skep secret create db_password < password.txt
  skep secret rotate db_password < new-password.txt
  skep secret rollback db_password`,
	}
	c.AddCommand(secretCreateCommand(a), secretLsCommand(a), secretRmCommand(a), secretRotateCommand(a), secretRollbackCommand(a))
	return c
}

func secretRotateCommand(a *cmdutil.App) *cobra.Command {
	var w rotationOptions
	c := &cobra.Command{
		Use:   "rotate SECRET < FILE",
		Short: "Give a secret a new value and update the services that use it",
		Long: `Read a new value for a secret from standard input, and update the services that use the secret. Each
service is updated by its own update settings, and the command waits until all have the new value,
or until their canaries wait for skep promote. Jobs get it with their next run.

--plan shows which tasks would restart, and reads no value.

--skip leaves the tasks of a service running, such as a database that reads its password only once. Its
later tasks get the new value. The service label skep.secret.no-restart=SECRET does that for every
rotation and deployment.

From then on, the name SECRET means the new value. The swarm keeps the previous one as SECRET.N until
the next rotation, so that skep secret rollback can restore it.`,
		Example: `  skep secret rotate db_password --plan
  skep secret rotate db_password --skip db < new-password.txt`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if w.plan {
				return rotateSecret(c.Context(), a, w, given[0], skepclient.RotationRequest{})
			}
			data, err := readSecret(a, c, given[0])
			if err != nil {
				return err
			}
			return rotateSecret(c.Context(), a, w, given[0], skepclient.RotationRequest{Data: data})
		},
	}
	w.flags(c)
	return c
}

// readSecret reads the value of a secret from standard input.
func readSecret(a *cmdutil.App, c *cobra.Command, name string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(a.In, secretspec.MaxSecret+2))
	if err != nil {
		return nil, fmt.Errorf("read the value: %w", err)
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return nil, fmt.Errorf("standard input is empty: run `%s %s < FILE`", c.CommandPath(), name)
	}
	return data, nil
}

func secretRollbackCommand(a *cmdutil.App) *cobra.Command {
	var w rotationOptions
	c := &cobra.Command{
		Use:   "rollback SECRET",
		Short: "Roll a secret back to the value that last worked, and update its services",
		Long: `Roll a secret back to its newest earlier value that has run successfully, or to the previous one if there is
none, and update the services that use it. Until the next rotation, repeating the command changes nothing.`,
		Example: `  skep secret rollback db_password`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return rotateSecret(c.Context(), a, w, given[0], skepclient.RotationRequest{Rollback: true})
		},
	}
	w.flags(c)
	return c
}

// rotationOptions are the flags of a rotation and of its rollback.
type rotationOptions struct {
	plan    bool
	skip    []string
	detach  bool
	timeout time.Duration
}

func (w *rotationOptions) flags(c *cobra.Command) {
	c.Flags().BoolVar(&w.plan, "plan", false, "show which tasks would restart, and change nothing")
	c.Flags().StringSliceVar(&w.skip, "skip", nil, "do not restart the tasks of this service (repeatable)")
	c.Flags().BoolVarP(&w.detach, "detach", "d", false, "do not wait until the services are updated")
	c.Flags().DurationVar(&w.timeout, "timeout", 5*time.Minute, "give up waiting after this time")
}

// rotateSecret rotates a secret or rolls it back, and waits until the services have converged.
func rotateSecret(ctx context.Context, a *cmdutil.App, w rotationOptions, secret string, req skepclient.RotationRequest) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	api := skepclient.New(d)
	req.Skip = w.skip
	if w.plan {
		plan, err := api.PlanRotation(ctx, secret, skepclient.RotationRequest{Rollback: req.Rollback, Skip: req.Skip})
		if err != nil {
			return cmdutil.Unreachable(d, err)
		}
		printLines(a, plan)
		return a.PrintResponse(plan, nil)
	}
	change := api.RotateSecret
	if req.Rollback {
		change = api.RollBackSecret
	}
	answer, err := change(ctx, secret, req)
	if err != nil {
		return cmdutil.Unreachable(d, err)
	}
	var targets []deploy.Target
	for _, s := range answer.GetServices() {
		if !s.GetJob() && !s.GetSkipped() {
			targets = append(targets, deploy.Target{ServiceID: s.GetId(), RolloutID: s.GetRolloutId()})
		}
	}
	if a.JSON {
		if err := a.PrintResponse(answer, nil); err != nil {
			return err
		}
	} else if answer.GetUnchanged() {
		a.Infof("%s was already rolled back to value %d, so nothing was changed", secret, answer.GetVersion())
	} else {
		a.Infof("%s has value %d; the previous one is kept as %s", secret, answer.GetVersion(), answer.GetFormerName())
		for _, name := range answer.GetRemoved() {
			a.Infof("removed %s, which no service uses any more", name)
		}
		for _, s := range answer.GetServices() {
			switch {
			case s.GetJob():
				a.Infof("the job %s gets the value with its next run", s.GetName())
			case s.GetSkipped():
				a.Infof("service %s is not restarted; its next tasks get the value", s.GetName())
			}
		}
	}
	if w.detach || len(targets) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	return cmdutil.Hint(deploy.WaitFor(ctx, d, targets, a.Live().Show),
		"to restore the previous value, run `skep secret rollback "+secret+"`")
}
