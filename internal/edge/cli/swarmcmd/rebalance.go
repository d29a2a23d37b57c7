package swarmcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func rebalanceCommand(a *cmdutil.App) *cobra.Command {
	var plan bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "rebalance [SERVICE|STACK…]",
		Short: "Spread tasks evenly over the nodes",
		Long: `Move tasks from busy nodes to others until they are spread evenly, for example after a node has returned.
Each service moves by its update_config. Jobs, services that are being updated, and services with data on
their nodes never move. A service's only task moves if its update order is start-first, or if the service is
named.

If the command is interrupted, the moves in progress finish and no others start. The label
skep.rebalance=true rebalances a service without this command.`,
		Example: `  skep rebalance --plan
  skep rebalance
  skep rebalance shop_web`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, given []string) error {
			req := &skepv1.RebalanceRequest{Targets: given, DryRun: plan}
			if plan {
				return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).Rebalance, req), func(r *skepv1.RebalanceResponse) error {
					return printMoves(a, r)
				})
			}
			return rebalance(c.Context(), a, req, timeout)
		},
	}
	c.Flags().BoolVar(&plan, "plan", false, "show what would move, and change nothing")
	c.Flags().DurationVar(&timeout, "timeout", 30*time.Minute, "start no more moves after this time")
	return c
}

func printMoves(a *cmdutil.App, r *skepv1.RebalanceResponse) error {
	var rows [][]string
	for _, m := range slices.Concat(r.GetRunning(), r.GetPlanned()) {
		rows = append(rows, []string{m.GetTask(), m.GetFrom(), m.GetTo()})
	}
	if len(rows) == 0 {
		a.Infof("no move would spread the tasks more evenly")
	} else if err := a.Table([]string{"TASK", "FROM", "TO"}, rows); err != nil {
		return err
	}
	printSkipped(a, r)
	return nil
}

func printSkipped(a *cmdutil.App, r *skepv1.RebalanceResponse) {
	for _, s := range r.GetSkipped() {
		a.Infof("skipped %s: %s", s.GetService(), s.GetReason())
	}
}

// rebalance repeats a request until no moves are left. With --json, it prints the moves that it started.
func rebalance(ctx context.Context, a *cmdutil.App, req *skepv1.RebalanceRequest, timeout time.Duration) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	const unfinished = "the moves in progress continue, and no others start: `skep rebalance --plan` shows those that are left"
	var started []*skepv1.TaskMove
	for end := time.Now().Add(timeout); time.Now().Before(end); {
		r, err := cmdutil.Send(ctx, d, cmdutil.With((*skepclient.Client).Rebalance, req))
		switch {
		case err != nil && len(started) == 0:
			return err
		case err != nil && !deploy.Transient(err):
			return cmdutil.Unfinished(err, unfinished)
		}
		for _, m := range r.GetStarted() {
			a.Infof("moving %s from %s to %s", m.GetTask(), m.GetFrom(), m.GetTo())
		}
		started = append(started, r.GetStarted()...)
		if err == nil && len(r.GetRunning())+len(r.GetPlanned()) == 0 {
			r.Started = started
			return a.PrintResponse(r, func() error { return printOutcome(a, r) })
		}
		if err := awaitAny(ctx, d, slices.Concat(r.GetRunning(), r.GetStarted()), end); err != nil {
			return cmdutil.Unfinished(err, unfinished)
		}
	}
	return fmt.Errorf("the tasks are not balanced after %s: `skep rebalance --plan` shows the moves that are left", timeout)
}

// awaitAny waits until one of the moves has ended, or until a time. It only reads, which adds nothing to the audit log.
func awaitAny(ctx context.Context, d *client.Client, moves []*skepv1.TaskMove, end time.Time) error {
	ended := func(m *skepv1.TaskMove) bool {
		t, err := d.TaskInspect(ctx, m.GetTaskId(), client.TaskInspectOptions{})
		return err != nil || t.Task.DesiredState != swarm.TaskStateRunning || t.Task.Labels[workload.MoveToLabel] == ""
	}
	for {
		select {
		case <-ctx.Done():
			return fmt.Errorf("rebalance: %w", context.Cause(ctx))
		case <-time.After(moveInterval):
		}
		if len(moves) == 0 || slices.ContainsFunc(moves, ended) || time.Now().After(end) {
			return nil
		}
	}
}

// printOutcome reports the end of a rebalancing. It is an error if one of its moves failed.
func printOutcome(a *cmdutil.App, r *skepv1.RebalanceResponse) error {
	printSkipped(a, r)
	for _, s := range r.GetSkipped() {
		if s.GetFailedOn() != "" && slices.ContainsFunc(r.GetStarted(), func(m *skepv1.TaskMove) bool {
			return m.GetTo() == s.GetFailedOn() && m.GetService() == s.GetService()
		}) {
			return fmt.Errorf("service %s could not be moved to node %s, and keeps its old task: see `skep explain %[1]s`",
				s.GetService(), s.GetFailedOn())
		}
	}
	if len(r.GetStarted()) == 0 {
		a.Infof("no move would spread the tasks more evenly")
	} else {
		a.Infof("balanced after %s", phrase.Plural(len(r.GetStarted()), "move"))
	}
	return nil
}
