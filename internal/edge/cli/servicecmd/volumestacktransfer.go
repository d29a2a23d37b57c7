package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file restores, moves and reverts all data of a stack.

// restoreStack shows the backups that a restore of a stack would use, asks, and restores these.
func restoreStack(c *cobra.Command, a *cmdutil.App, of *skepv1.RestoreVolumeRequest, skip []string, yes, detach bool) error {
	ctx, selector := c.Context(), of.GetBackup()
	for _, flag := range []string{"backup", "as", "path"} {
		if c.Flags().Changed(flag) {
			return fmt.Errorf("--%s concerns one volume or directory, and %s is a stack: name that instead, or select the stack's backups "+
				"with --at. `skep volume backups %[2]s` lists them", flag, selector.GetName())
		}
	}
	req := &skepv1.RestoreStackRequest{
		Stack: selector.GetName(), Target: selector.GetTarget(), At: selector.GetAt(), Node: of.GetNode(), Replace: of.GetReplace(),
		DryRun: of.GetDryRun(), Skip: skip,
	}
	asks := !yes && !req.GetDryRun()
	if asks {
		dryRun := proto.CloneOf(req)
		dryRun.DryRun = true
		plan, err := confirmStack(ctx, a, cmdutil.With((*skepclient.Client).RestoreStack, dryRun))
		if err != nil {
			return err
		}
		for _, t := range plan.GetTransfers() { // a backup that is made meanwhile must not take their place
			for _, part := range transfers.ByBackup(t) {
				req.Snapshots = append(req.Snapshots, part.GetBackup().GetSnapshot())
			}
		}
	}
	return runStackTransfer(ctx, a, cmdutil.With((*skepclient.Client).RestoreStack, req), asks, detach || req.GetDryRun())
}

// revertStack shows what a revert of a stack takes back, asks, and does that.
func revertStack(ctx context.Context, a *cmdutil.App, req *skepv1.RevertStackRequest, yes, detach bool) error {
	if !yes {
		dryRun := proto.CloneOf(req)
		dryRun.DryRun = true
		if _, err := confirmStack(ctx, a, cmdutil.With((*skepclient.Client).RevertStack, dryRun)); err != nil {
			return err
		}
	}
	return runStackTransfer(ctx, a, cmdutil.With((*skepclient.Client).RevertStack, req), !yes, detach)
}

// confirmStack prints the response to a dry run, and asks.
func confirmStack(ctx context.Context, a *cmdutil.App, dryRun cmdutil.Request[*skepv1.StackTransfer]) (*skepv1.StackTransfer, error) {
	if a.JSON {
		return nil, errors.New("this replaces the data of a whole stack, and --json cannot ask: give --yes")
	}
	plan, err := cmdutil.Call(ctx, a, dryRun)
	if err != nil {
		return nil, err
	}
	printStackTransfer(ctx, a, plan)
	if slices.ContainsFunc(plan.GetTransfers(), mayOverwrite) {
		a.Infof(overwriteWarning)
	}
	return plan, a.Confirm(false)
}

func printStackTransfer(ctx context.Context, a *cmdutil.App, st *skepv1.StackTransfer) {
	for _, t := range st.GetTransfers() {
		printTransfer(a, t)
		if t.GetKind() == skepv1.VolumeTransfer_RESTORE && !a.JSON {
			warnOfRestore(ctx, a, t)
		}
	}
	for _, text := range st.GetWarnings() {
		a.Infof("note: %s", text)
	}
	for _, line := range planfmt.SinceBackup(st.GetSinceBackup()) {
		a.Infof("%s", line)
	}
	if list := st.GetTransfers(); len(list) > 1 && list[0].GetKind() != skepv1.VolumeTransfer_MOVE {
		a.Infof("the tasks stop once, and start when all of this is in place")
	}
}

// runStackTransfer starts the transfers of a stack, describes them unless isShown is set, and waits for them.
func runStackTransfer(ctx context.Context, a *cmdutil.App, start cmdutil.Request[*skepv1.StackTransfer], isShown, detach bool) error {
	st, err := cmdutil.Call(ctx, a, start)
	if err != nil {
		return err
	}
	if !isShown {
		printStackTransfer(ctx, a, st)
	}
	if len(st.GetTransfers()) == 0 {
		a.Infof("no data of stack %s has to be transferred", st.GetStack())
	}
	if detach || len(st.GetTransfers()) == 0 {
		return a.PrintResponse(st, nil)
	}
	live, parts, switched := a.Live(), st.GetTransfers(), time.Time{}
	err = cmdutil.Poll(ctx, a, (*skepclient.Client).ListTransfers, func(list *skepv1.ListTransfersResponse) bool {
		var lines []string
		for i, t := range parts {
			parts[i] = refreshed(t, list.GetTransfers())
			if !transfers.Ended(parts[i]) {
				lines = append(lines, transfers.Title(t)+": "+transferProgress(parts[i], cmdutil.TerminalWidth(a.Out) > 0))
			}
		}
		if len(lines) > 0 {
			live.Show(lines)
			return false
		}
		if slices.ContainsFunc(parts, hasFailed) || !slices.ContainsFunc(parts, transfers.Starting) {
			return true
		}
		switched = cmp.Or(switched, time.Now())
		live.Show([]string{"starting the tasks"})
		return time.Since(switched) > startTimeout
	})
	if err != nil {
		return cmdutil.Unfinished(err, "the "+transfers.StackTitle(parts[0])+" continues: `skep volume ls` shows its progress")
	}
	return errors.Join(a.PrintResponse(st, nil), stackOutcome(a, parts))
}

// refreshed returns the version of a transfer that a list has.
func refreshed(t *skepv1.VolumeTransfer, list []*skepv1.VolumeTransfer) *skepv1.VolumeTransfer {
	if i := slices.IndexFunc(list, func(o *skepv1.VolumeTransfer) bool { return o.GetId() == t.GetId() }); i >= 0 {
		return list[i]
	}
	if !transfers.Ended(t) {
		t.Step, t.Error = skepv1.VolumeTransfer_FAILED, "another transfer has taken its place: see `skep volume ls`"
	}
	return t
}

func hasFailed(t *skepv1.VolumeTransfer) bool { return t.GetStep() == skepv1.VolumeTransfer_FAILED }

// isMixed reports whether the parts of a group that has failed, or an earlier attempt, have replaced some data.
func isMixed(parts []*skepv1.VolumeTransfer) bool {
	return slices.ContainsFunc(parts, func(t *skepv1.VolumeTransfer) bool {
		isRepeated := t.GetKind() == skepv1.VolumeTransfer_RESTORE && t.GetGroup().GetFirstId() != t.GetGroup().GetId()
		return isRepeated || transfers.HasReplaced(t)
	})
}

// stackOutcome reports how the parts of a stack's transfer have ended.
func stackOutcome(a *cmdutil.App, parts []*skepv1.VolumeTransfer) error {
	first := parts[0]
	title, stack := transfers.StackTitle(first), first.GetGroup().GetStack()
	if failed := slices.DeleteFunc(slices.Clone(parts), func(t *skepv1.VolumeTransfer) bool { return !hasFailed(t) }); len(failed) > 0 {
		// The errors of the other parts quote that of the cause.
		cause := slices.MinFunc(failed, func(x, y *skepv1.VolumeTransfer) int { return len(x.GetError()) - len(y.GetError()) })
		why := transfers.Title(cause) + ": " + cause.GetError()
		switch {
		case !isMixed(parts) && first.GetKind() == skepv1.VolumeTransfer_REVERT:
			return fmt.Errorf("the %s failed (%s), and changed no data: services that an incomplete restore has stopped stay so", title, why)
		case !isMixed(parts):
			return fmt.Errorf("the %s failed, and no data was changed: %s", title, why)
		case first.GetKind() == skepv1.VolumeTransfer_MOVE:
			return fmt.Errorf("the %s is incomplete (%s), and all tasks run on their data: repeat the command to move the rest", title, why)
		default:
			return fmt.Errorf("the %s is incomplete (%s), so its services with data stay stopped: %s", title, why, transfers.StackAdvice(first))
		}
	}
	isIrreversible := func(t *skepv1.VolumeTransfer) bool { return !t.GetRetained() || len(t.GetDirectories()) > 0 }
	switch starting := slices.IndexFunc(parts, transfers.Starting); {
	case starting >= 0:
		return fmt.Errorf("the %s is done, but the tasks are not ready after %s: `skep explain %s` says why",
			title, startTimeout, transfers.Owner(parts[starting]))
	case first.GetKind() == skepv1.VolumeTransfer_REVERT, !slices.ContainsFunc(parts, (*skepv1.VolumeTransfer).GetRetained):
		a.Infof("done")
	case slices.ContainsFunc(parts, isIrreversible):
		a.Infof("done; for a day, `skep volume revert %s` goes back to the old copies of the volumes, but not all of the data has one", stack)
	default:
		a.Infof("done; for a day, `skep volume revert %s` goes back to the old copies", stack)
	}
	return nil
}

// cancelStack cancels the transfers of a stack, or without any its backups and restore tests.
func cancelStack(ctx context.Context, a *cmdutil.App, data *skepv1.StackData) error {
	list, err := cmdutil.Call(ctx, a, (*skepclient.Client).ListTransfers)
	if err != nil {
		return err
	}
	canceled := &skepv1.StackTransfer{Stack: data.GetStack()}
	for _, t := range list.GetTransfers() {
		if t.GetGroup().GetStack() != data.GetStack() || !transfers.Proceeding(t) {
			continue
		}
		selector := &skepv1.VolumeSelector{Name: volumes.SlotName(t.GetSlots()[0])}
		switch t, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).CancelTransfer, selector)); {
		case err == nil:
			canceled.Transfers = append(canceled.Transfers, t)
		case !notFound(err): // otherwise it has ended with another part
			return err
		}
	}
	if len(canceled.GetTransfers()) == 0 {
		if err := cancelStackBackups(ctx, a, data); err != nil {
			return err
		}
		return a.PrintResponse(canceled, nil)
	}
	first := canceled.GetTransfers()[0]
	a.Infof("canceled the %s", transfers.StackTitle(first))
	list, err = cmdutil.Call(ctx, a, (*skepclient.Client).ListTransfers)
	parts := slices.DeleteFunc(list.GetTransfers(), func(t *skepv1.VolumeTransfer) bool {
		return t.GetGroup().GetId() != first.GetGroup().GetId()
	})
	if first.GetKind() != skepv1.VolumeTransfer_MOVE && isMixed(parts) {
		a.Infof("some of the data has been replaced, so its services with data stay stopped: %s", transfers.StackAdvice(first))
	}
	return errors.Join(err, a.PrintResponse(canceled, nil))
}

func cancelStackBackups(ctx context.Context, a *cmdutil.App, data *skepv1.StackData) error {
	names, err := backedUpSlots(ctx, a, data)
	if err != nil {
		return err
	}
	isIdle := true
	for _, name := range names {
		switch r, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).CancelBackup, &skepv1.CancelBackupRequest{Name: name})); {
		case err == nil:
			isIdle = false
			printCanceledBackup(a, r)
		case !notFound(err):
			return err
		}
	}
	if isIdle {
		return fmt.Errorf("no move, restore or backup of stack %s is in progress: `skep volume revert %[1]s` takes back the last move or restore",
			data.GetStack())
	}
	return nil
}
