package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func rollbackCommand(a *cmdutil.App) *cobra.Command {
	var plan, detach bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "rollback SERVICE|STACK [REVISION]",
		Short: "Roll back a service or stack to an earlier revision",
		Long: `Roll a service back to a revision listed by skep history, and wait until its tasks are running. The
default is the last revision that ran before the current one. The image, settings and number of tasks are
restored; rotated secrets keep their current value, unless the rotation itself failed. Tasks are replaced
as in any update. The command fails if the image is no longer on any node or in the registry.

A stack is rolled back as a whole: services added later are removed, and removed ones are recreated. Configs
get their previous content; networks and secrets are unchanged. If the swarm rejects any part, nothing is
changed. A migration that the revisions have changed runs again in its earlier version; to avoid that, roll
back single services.`,
		Example: `  skep rollback shop_web --plan
  skep rollback shop_web 4
  skep rollback shop 2`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) error {
			var revision uint64 // zero selects the previous one
			if len(given) == 2 {
				var err error
				if revision, err = parseRevision(given[0], given[1]); err != nil {
					return err
				}
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			if stack, err := isStack(ctx, a, given[0]); stack || err != nil {
				if err != nil {
					return err
				}
				return rollBackStack(ctx, a, &skepv1.ReturnStackToRequest{Stack: given[0], Number: revision, DryRun: plan}, plan || detach)
			}
			return rollBack(ctx, a, &skepv1.ReturnToRequest{ServiceId: given[0], Number: revision, DryRun: plan}, plan || detach)
		},
	}
	c.Flags().BoolVar(&plan, "plan", false, "show what would change, and change nothing")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks run")
	c.Flags().DurationVar(&timeout, "timeout", 5*time.Minute, "give up waiting after this time")
	return c
}

func rollBack(ctx context.Context, a *cmdutil.App, req *skepv1.ReturnToRequest, detach bool) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	var planned *skepv1.ReturnToResponse
	if !req.GetDryRun() && !a.JSON { // only a plan has the warnings. If it fails, so does the rollback
		plan := &skepv1.ReturnToRequest{ServiceId: req.GetServiceId(), Number: req.GetNumber(), DryRun: true}
		planned, _ = cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).RollBackService, plan))
	}
	done, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).RollBackService, req))
	if err != nil {
		return err
	}
	service := req.GetServiceId()
	switch {
	case a.JSON:
		if err := a.PrintResponse(done, nil); err != nil {
			return err
		}
	case len(done.GetChanges()) == 0:
		a.Infof("service %s already matches revision %d", service, done.GetNumber())
	default:
		a.Infof("service %s, revision %d:", service, done.GetNumber())
		for _, change := range done.GetChanges() {
			a.Infof("  %s", planfmt.Change(change))
		}
		if lines, _ := planfmt.Lines(done.GetPlan()); len(lines) > 0 { // only --plan has them
			a.Infof("%s", lines[0].Text)
			for _, step := range done.GetPlan().GetSteps() {
				for _, text := range slices.Concat(step.GetWarnings(), planfmt.Unplaced(step)) {
					a.Infof("  %s", text)
				}
			}
		}
	}
	for _, step := range planned.GetPlan().GetSteps() {
		for _, text := range step.GetWarnings() {
			a.Infof("  %s", text)
		}
	}
	if err := deploy.Rejection("rollback", done.GetPlan()); err != nil {
		return err
	}
	if detach {
		return nil
	}
	s, err := d.ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	if err != nil {
		return fmt.Errorf("inspect service %s: %w", service, err)
	}
	return deploy.WaitFor(ctx, d, []deploy.Target{{ServiceID: s.Service.ID, RolloutID: done.GetRolloutId()}}, a.Live().Show)
}

func rollBackStack(ctx context.Context, a *cmdutil.App, req *skepv1.ReturnStackToRequest, detach bool) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	done, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).RollBackStack, req))
	if err != nil {
		return err
	}
	if err := a.PrintResponse(done, nil); err != nil {
		return err
	}
	a.Infof("stack %s, revision %d:", req.GetStack(), done.GetNumber())
	printLines(a, done.GetPlan())
	if err := deploy.Rejection("rollback", done.GetPlan()); err != nil || detach {
		return err
	}
	var targets []deploy.Target
	for _, step := range done.GetPlan().GetSteps() {
		if step.GetAction() != specdiff.PlanUpdate && step.GetAction() != specdiff.PlanCreate {
			continue
		}
		s, err := d.ServiceInspect(ctx, step.GetName(), client.ServiceInspectOptions{})
		if err != nil {
			return fmt.Errorf("inspect service %s: %w", step.GetName(), err)
		}
		targets = append(targets, deploy.Target{ServiceID: s.Service.ID, RolloutID: done.GetRolloutIds()[step.GetName()]})
	}
	if len(targets) == 0 {
		return nil
	}
	return deploy.WaitFor(ctx, d, targets, a.Live().Show)
}
