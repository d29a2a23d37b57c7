package swarmcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// moveInterval is how often drain and rebalance ask for the progress of moves.
const moveInterval = 500 * time.Millisecond

const defaultDrainTimeout = 10 * time.Minute

func drainCommand(a *cmdutil.App) *cobra.Command {
	d := &drain{app: a}
	c := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all tasks off a node, keeping services available",
		Long: `Show what will move, drain a node, and wait until it is empty. Each service moves by the order, parallelism
and delay of its update_config, and keeps the number of ready tasks that its label skep.min-ready asks for.
Running jobs may finish, and global services stop last.

Nothing changes if a task has nowhere to go, or would leave its data behind without the label
skep.stay=false. At the timeout, the command fails and names the tasks that are left; they keep running, and
the drain goes on. With --force, the node is drained anyway, and the tasks that cannot move, or are left at
the timeout, are stopped. Tasks with unprotected local volumes then start elsewhere with empty ones. To move
volumes too, run skep volume move first, or give the service the label skep.move=true.

--undo cancels a drain, or puts the node back into service.`,
		Example: `  skep drain w1 --plan
  skep drain w1 --timeout 30m
  skep drain w1 --undo`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			d.name = given[0]
			return d.run(c.Context())
		},
	}
	c.Flags().BoolVar(&d.planOnly, "plan", false, "show what would move, and change nothing")
	c.Flags().BoolVar(&d.force, "force", false, "stop the tasks that cannot move, and those left at the timeout")
	c.Flags().BoolVarP(&d.detach, "detach", "d", false, "do not wait until the node is empty")
	c.Flags().DurationVar(&d.timeout, "timeout", defaultDrainTimeout, "give up waiting after this time")
	c.Flags().BoolVar(&d.undo, "undo", false, "let the node run tasks again")
	c.MarkFlagsMutuallyExclusive("force", "detach")
	c.MarkFlagsMutuallyExclusive("undo", "plan")
	c.MarkFlagsMutuallyExclusive("undo", "force")
	return c
}

// drain is one run of the command.
type drain struct {
	app                           *cmdutil.App
	name                          string
	planOnly, force, detach, undo bool
	timeout                       time.Duration

	docker *client.Client
	nodeID string
	// stuck are the services with tasks that will not move.
	stuck []string
}

func (d *drain) run(ctx context.Context) (err error) {
	d.docker, err = d.app.Manager(ctx)
	if err != nil {
		return err
	}
	if d.undo {
		return d.activate(ctx)
	}
	blockers, err := d.plan(ctx)
	switch {
	case err != nil:
		return err
	case len(blockers) > 0 && !d.force:
		return fmt.Errorf("node %s cannot be drained safely, and nothing was changed:\n  %s\ncorrect that, or accept it with --force",
			d.name, strings.Join(blockers, "\n  "))
	case d.planOnly:
		return nil
	}
	if err := d.set(ctx, nodespec.DrainPaced); err != nil || d.detach {
		return err
	}
	left, err := d.wait(ctx, d.timeout)
	if err == nil && len(left) > 0 && d.force {
		d.app.Infof("stopping the remaining tasks")
		d.stuck, err = nil, d.set(ctx, nodespec.DrainForced)
		if err == nil {
			left, err = d.wait(ctx, max(d.timeout, defaultDrainTimeout))
		}
	}
	switch {
	case err != nil:
		return err
	case len(left) > 0:
		return fmt.Errorf("node %s is not empty after %s:\n  %s\nthe drain goes on: wait with `skep drain %[1]s`, "+
			"stop these tasks with --force, or cancel with `skep drain %[1]s --undo`",
			d.name, d.timeout, strings.Join(remaining(left), "\n  "))
	}
	return d.report(ctx)
}

// activate lets the node run tasks again.
func (d *drain) activate(ctx context.Context) error {
	if err := deploy.RetryConflict(ctx, func() error {
		found, err := d.docker.NodeInspect(ctx, d.name, client.NodeInspectOptions{})
		if err == nil {
			found.Node.Spec.Availability = swarm.NodeAvailabilityActive
			_, err = d.docker.NodeUpdate(ctx, found.Node.ID, client.NodeUpdateOptions{Version: found.Node.Version, Spec: found.Node.Spec})
		}
		return err
	}); err != nil {
		return fmt.Errorf("activate node %s: %w", d.name, err)
	}
	d.app.Infof("node %s takes new tasks again; `skep rebalance` moves running ones to it", d.name)
	return nil
}

// report prints the end of a drain. It never calls a node empty that has the data of a service.
func (d *drain) report(ctx context.Context) error {
	resp, err := cmdutil.Send(ctx, d.docker, cmdutil.With((*skepclient.Client).ListVolumes, ""))
	if err != nil {
		return fmt.Errorf("node %s has no tasks left, but may have data: list the volumes: %w", d.name, err)
	}
	var held []string
	for _, record := range resp.GetSlots() {
		if record.GetCurrent().GetNodeId() == d.nodeID {
			held = append(held, volumes.SlotName(record))
		}
	}
	state := "is empty"
	if len(held) > 0 {
		state = "has no tasks left, but still has the data of " + strings.Join(held, ", ")
	}
	d.app.Infof("node %s %s; `skep drain %[1]s --undo` puts it back into service", d.name, state)
	return nil
}

// plan prints what the drain will do, and returns the reasons not to begin.
func (d *drain) plan(ctx context.Context) (blockers []string, err error) {
	node, err := d.docker.NodeInspect(ctx, d.name, client.NodeInspectOptions{})
	if err != nil {
		return nil, fmt.Errorf("drain node %s: %w", d.name, err)
	}
	d.nodeID, node.Node.Spec.Availability = node.Node.ID, swarm.NodeAvailabilityDrain
	// A manager that cannot report on a drain cannot pace one either, and a leader that cannot would ignore the label.
	if _, err := cmdutil.Send(ctx, d.docker, cmdutil.With((*skepclient.Client).Draining, d.nodeID)); err != nil {
		return nil, fmt.Errorf("drain node %s: %w", d.name, err)
	}
	list, err := cmdutil.Send(ctx, d.docker, func(c *skepclient.Client, ctx context.Context) ([]skepclient.NodeMove, error) {
		return c.PlanNode(ctx, d.nodeID, node.Node.Spec)
	})
	if err != nil {
		return nil, fmt.Errorf("drain node %s: %w", d.name, err)
	}
	var rows [][]string
	for _, m := range list {
		action, blocker := planfmt.DrainAction(m)
		rows = append(rows, []string{m.Service, fmt.Sprint(m.Leave), action})
		if blocker != "" {
			blockers = append(blockers, m.Service+": "+blocker)
		}
		if m.Wait > 0 || m.Blocked != "" {
			d.stuck = append(d.stuck, m.Service)
		}
	}
	switch {
	case d.app.JSON:
		err = d.app.PrintJSON(list)
	case len(rows) == 0:
		d.app.Infof("no tasks run on node %s", d.name)
	default:
		err = d.app.Table([]string{"SERVICE", "TASKS", "PLAN"}, rows)
	}
	return blockers, err
}

// set drains the node in a mode of nodespec.DrainLabel.
func (d *drain) set(ctx context.Context, mode string) error {
	if err := deploy.Drain(ctx, d.docker, d.nodeID, mode); err != nil {
		return fmt.Errorf("drain node %s: %w", d.name, err)
	}
	return nil
}

// onlyStuck reports whether waiting longer is useless: all tasks that are left cannot move, or wait for those.
func (d *drain) onlyStuck(left []skepclient.DrainingTask) bool {
	blocked := map[string]bool{} // by service
	for _, t := range left {
		if t.Blocked && slices.Contains(d.stuck, t.Service) {
			blocked[t.Service] = true
		}
	}
	return len(blocked) > 0 && !slices.ContainsFunc(left, func(t skepclient.DrainingTask) bool { return !t.Global && !blocked[t.Service] })
}

var errCanceled = errors.New("its availability was changed, which canceled the drain")

// wait returns the tasks that are left once there are none, the timeout has passed, or only tasks that cannot
// move are left.
func (d *drain) wait(ctx context.Context, timeout time.Duration) ([]skepclient.DrainingTask, error) {
	live, end := d.app.Live(), time.Now().Add(timeout)
	unfinished := fmt.Sprintf("node %s continues to drain: repeat the command to follow that, or add --undo to cancel it", d.name)
	for {
		left, err := d.poll(ctx)
		switch {
		case err != nil && (ctx.Err() != nil || deploy.Transient(err) && time.Now().After(end)):
			return nil, cmdutil.Unfinished(cmdutil.Unreachable(d.docker, err), unfinished)
		case err != nil && !deploy.Transient(err):
			return nil, fmt.Errorf("drain node %s: %w", d.name, err)
		case err == nil:
			live.Show(remaining(left))
			if len(left) == 0 || d.onlyStuck(left) || time.Now().After(end) {
				return left, nil
			}
		}
		select {
		case <-ctx.Done():
			return nil, cmdutil.Unfinished(context.Cause(ctx), unfinished)
		case <-time.After(moveInterval):
		}
	}
}

func (d *drain) poll(ctx context.Context) ([]skepclient.DrainingTask, error) {
	node, err := d.docker.NodeInspect(ctx, d.nodeID, client.NodeInspectOptions{})
	switch {
	case err != nil:
		return nil, fmt.Errorf("inspect: %w", err)
	case node.Node.Spec.Availability != swarm.NodeAvailabilityDrain:
		return nil, errCanceled
	}
	return cmdutil.Send(ctx, d.docker, cmdutil.With((*skepclient.Client).Draining, d.nodeID))
}

// remaining returns one line for each of the first tasks.
func remaining(left []skepclient.DrainingTask) []string {
	const most = 20
	var lines []string
	for _, t := range left[:min(len(left), most)] {
		lines = append(lines, t.Name+": "+t.Reason)
	}
	if len(left) > most {
		lines = append(lines, fmt.Sprintf("and %d more", len(left)-most))
	}
	return lines
}
