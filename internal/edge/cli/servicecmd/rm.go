package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

func rmCommand(a *cmdutil.App) *cobra.Command {
	var detach, services, purge, yes, plan bool
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "rm STACK…",
		Short: "Remove stacks or services",
		Long: `Remove stacks: their services, secrets, configs and networks. The command waits until their tasks are gone.
The stack's history is deleted, so skep rollback cannot undo this. If the stack follows a git branch, that
is paused, so that no push brings it back.

The command names what stays for the next deployment: volumes, backups, variables and rotated secrets. A
standby copy goes with its service, but is deleted only while the volume's node has the data.

With --purge, it also deletes the stack's own volumes, its variables, its secrets and, for an admin, its
git connection. It lists them, and asks first. It keeps backups, directories of the nodes, external volumes,
and whatever another stack uses. It also works on a stack that was already removed, and can be repeated
after an interruption.

With --service, the arguments are services. The next deployment of a file that has one creates it again.`,
		Example: `  skep rm shop
  skep rm --service shop_db

  # Remove a preview with all its data
  skep rm pr-12 --purge --yes`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			if plan && !purge {
				return errors.New("--plan shows what --purge would delete: give both")
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			if purge {
				return purgeStacks(c.Context(), a, d, given, purgeOptions{yes: yes, plan: plan, timeout: timeout})
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			remove := removeStack
			if services {
				remove = removeService
			}
			var removed []removal
			for _, name := range given {
				r, err := remove(ctx, a, d, name)
				if err != nil {
					return err
				}
				removed = append(removed, r)
			}
			for _, r := range removed {
				if detach {
					break
				}
				if err := r.await(ctx, a, d); err != nil {
					return cmdutil.Unfinished(err,
						r.name+" is removed; a task on a node that is down stops when the node returns: see `skep nodes`")
				}
			}
			return nil
		},
	}
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks are gone")
	c.Flags().BoolVar(&services, "service", false, "remove services instead of stacks")
	c.Flags().BoolVar(&purge, "purge", false, "also delete the stack's own volumes, variables and secrets")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "with --purge, do not prompt for confirmation")
	c.Flags().BoolVar(&plan, "plan", false, "with --purge, show what would be deleted, and change nothing")
	c.MarkFlagsMutuallyExclusive("purge", "service")
	c.MarkFlagsMutuallyExclusive("purge", "detach")
	c.Flags().DurationVar(&timeout, "timeout", 2*time.Minute, "give up waiting after this time")
	return c
}

// removal is a stack or a service that has been removed.
type removal struct {
	name string
	// filters select its tasks; for a service, together with serviceID.
	filters   client.Filters
	serviceID string
}

func removeStack(ctx context.Context, a *cmdutil.App, d *client.Client, stack string) (removal, error) {
	r := removal{name: stack, filters: deploy.StackFilter(stack)}
	objects, err := deploy.ObjectsOf(ctx, d, stack)
	if err != nil {
		return r, err
	}
	// A removal must also work while the swarm cannot describe the rest, as during an upgrade.
	var contents *skepv1.StackContents
	var copied *skepv1.StackCopy
	parallel.Do(a.Concurrency(),
		func() {
			contents, _ = skepclient.New(d).GetStackContents(ctx, &skepv1.GetStackContentsRequest{Stack: stack})
		},
		func() { copied, _ = skepclient.New(d).GetStackCopy(ctx, &skepv1.GetStackCopyRequest{Stack: stack}) })
	remains := deploy.DescribeKept(stack, contents)
	if copied.GetSource() != "" {
		remains = append(remains, "it stays "+deploy.DescribeCopy(copied))
	}
	if len(objects) == 0 && !contents.GetHasGitConnection() {
		return r, noStack(ctx, d, stack, len(remains) > 0)
	}
	if err := deploy.PauseGit(ctx, skepclient.New(d), stack, contents); err != nil {
		return r, err
	}
	kept := describeData(ctx, a, d, servicesAmong(objects)...)
	if err := deploy.Remove(ctx, d, stack, objects, a.Infof); err != nil {
		return r, err
	}
	kept = append(kept, remains...)
	printEach(a, kept)
	if len(kept) > 0 {
		a.Infof("`skep rm %s --purge` deletes its volumes, variables and secrets", stack)
	}
	return r, nil
}

func servicesAmong(objects []deploy.Object) (names []string) {
	for _, o := range objects {
		if o.Kind == "service" {
			names = append(names, o.Name)
		}
	}
	return names
}

func removeService(ctx context.Context, a *cmdutil.App, d *client.Client, name string) (removal, error) {
	found, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return removal{}, fmt.Errorf("remove service %s: %w", name, err)
	}
	data := describeData(ctx, a, d, found.Service.Spec.Name)
	if _, err := d.ServiceRemove(ctx, found.Service.ID, client.ServiceRemoveOptions{}); err != nil {
		return removal{}, fmt.Errorf("remove service %s: %w", name, err)
	}
	r := removal{name: found.Service.Spec.Name, serviceID: found.Service.ID}
	if stack := found.Service.Spec.Labels[stackname.Label]; stack != "" { // a filter cannot name a removed service
		r.filters = deploy.StackFilter(stack)
	}
	a.Infof("removed service %s", r.name)
	printEach(a, data)
	return r, nil
}

// describeData says what becomes of the data of services that are about to be removed. It is silent about what it cannot
// find out.
func describeData(ctx context.Context, a *cmdutil.App, d *client.Client, services ...string) []string {
	var records *skepv1.SlotVolumesResponse
	var statuses *skepv1.ListBackupStatusResponse
	api := skepclient.New(d)
	parallel.Do(a.Concurrency(),
		func() { records, _ = api.ListVolumes(ctx, "") },
		func() { statuses, _ = api.ListBackupStatus(ctx) })
	return restores.AfterRemoval(services, records.GetCopies(), statuses.GetSlots())
}

func printEach(a *cmdutil.App, lines []string) {
	for _, line := range lines {
		a.Infof("%s", line)
	}
}

// noStack returns the error for an unknown stack, with a hint at what the name may refer to.
func noStack(ctx context.Context, d *client.Client, stack string, hasRemains bool) error {
	if hasRemains {
		return fmt.Errorf("stack %s has no services: `skep rm %[1]s --purge` deletes what is left of it", stack)
	}
	if _, err := d.ServiceInspect(ctx, stack, client.ServiceInspectOptions{}); err == nil {
		return fmt.Errorf("%s is a service, not a stack: remove it with `skep rm --service %s`", stack, stack)
	}
	return fmt.Errorf("there is no stack %s: `skep ls` lists all services", stack)
}

// await waits until none of the tasks is left running.
func (r removal) await(ctx context.Context, a *cmdutil.App, d *client.Client) error {
	out := a.Live()
	for shown := false; ; shown = true {
		tasks, err := d.TaskList(ctx, client.TaskListOptions{Filters: r.filters})
		if err != nil {
			return fmt.Errorf("list tasks: %w", err)
		}
		left := 0
		for _, t := range tasks.Items {
			if !finished(t.Status.State) && (r.serviceID == "" || t.ServiceID == r.serviceID) {
				left++
			}
		}
		if left > 0 || shown {
			out.Show([]string{"stopping " + phrase.Plural(left, "task")})
		}
		if left == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s of %s still run: %w", phrase.Plural(left, "task"), r.name, ctx.Err())
		case <-time.After(200 * time.Millisecond):
		}
	}
}
