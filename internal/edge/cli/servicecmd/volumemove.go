package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	units "github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// startTimeout is how long a command waits for the tasks to be ready on the new copy.
const startTimeout = 2 * time.Minute

func volumeMoveCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.MoveVolumeRequest)
	var rate string
	var cancel, detach bool
	var arg *stackArgument
	c := &cobra.Command{
		Use:   "move STACK|VOLUME [--to NODE]",
		Short: "Move the volumes of a stack, or one volume, to another node",
		Long: `Move a volume to another node, with the tasks that use it and their other volumes. The data is copied
while the tasks run. Then they stop, the last changes are copied and verified, and they start on the new
node. If anything fails before that, they continue on the original node.

The old copy is hidden, and deleted a day later. Until then, skep volume revert goes back to it. The move
belongs to the swarm: it survives Ctrl-C, a leader change and a restart of either daemon.

A stack needs --to. Its volumes move side by side, and a repeated command moves those that are left. It
refuses if the stack writes data that cannot move or that another stack mounts, unless --skip names that.`,
		Example: `  skep volume move shop --to w2
  skep volume move shop_data --plan
  skep volume move shop_data --to w2 --rate 50MB
  skep volume move shop_data --cancel`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Name = given[0]
			if c.Flags().Changed("rate") {
				bytes, err := units.FromHumanSize(strings.TrimSuffix(rate, "/s"))
				if err != nil || bytes <= 0 {
					return fmt.Errorf("--rate %q must be a size per second, such as 50MB", rate)
				}
				req.Rate = uint64(bytes)
			}
			switch stack, err := arg.resolve(a, given[0]); {
			case err != nil:
				return err
			case cancel && stack != nil:
				return cancelStack(c.Context(), a, stack)
			case cancel:
				return cancelTransfer(c.Context(), a, given[0])
			case stack != nil:
				whole := &skepv1.MoveStackRequest{
					Stack: stack.GetStack(), Node: req.GetNode(), Rate: req.GetRate(), DryRun: req.GetDryRun(), Skip: arg.skip,
				}
				return runStackTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).MoveStack, whole), false, detach || req.GetDryRun())
			}
			return runTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).MoveVolume, req), req.GetDryRun(), detach)
		},
	}
	arg = addStackArgument(c).withSkip("leave a volume, a directory or the data of a service where it is")
	c.Flags().StringVar(&req.Node, "to", "", "the node to move to (default: the scheduler's choice)")
	c.Flags().StringVar(&rate, "rate", "", "bytes per second to copy while the tasks run (default 268MB)")
	c.Flags().BoolVar(&req.DryRun, "plan", false, "show what would move, and change nothing")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the move")
	c.Flags().BoolVar(&cancel, "cancel", false, "cancel the move in progress")
	for _, other := range []string{"to", "rate", "plan", "detach"} {
		c.MarkFlagsMutuallyExclusive("cancel", other)
	}
	return c
}

func volumeRevertCommand(a *cmdutil.App) *cobra.Command {
	var detach, yes bool
	c := &cobra.Command{
		Use:   "revert STACK|VOLUME",
		Short: "Go back to the copy that the last move or restore replaced",
		Long: `Go back to the copy that the last move or restore replaced, which is kept for a day. What was written
since is not in it. The copy in use is kept for a day in turn, so a second revert undoes the first.

While an earlier restore still has its copy, a second revert goes back to that instead, and so on as far as
the data from before the first restore. Further reverts go back to the copies that these reverts have
replaced, in the same order.

For a stack, the command asks, and takes back the last move or restore of the whole stack, also one that is
incomplete. It does so only once. Directories have no old copy, so --skip must name those that were restored.`,
		Example: `  skep volume revert shop
  skep volume revert shop_data`,
		Args: cmdutil.Args(1, 1),
	}
	arg := addStackArgument(c).withSkip("leave a volume or a directory as it is")
	c.RunE = func(c *cobra.Command, given []string) error {
		stack, err := arg.resolve(a, given[0])
		if err != nil {
			return err
		}
		if stack != nil {
			return revertStack(c.Context(), a, &skepv1.RevertStackRequest{Stack: stack.GetStack(), Skip: arg.skip}, yes, detach)
		}
		req := &skepv1.VolumeSelector{Name: given[0]}
		return runTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).RevertVolume, req), false, detach)
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "for a stack: do not ask")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait until the tasks run")
	return c
}

func volumeCancelCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "cancel STACK|VOLUME",
		Short: "Cancel a move, restore, revert, backup or restore test",
		Long: `Cancel a move, restore or revert that has not completed. The tasks keep their current data. If a restore
has begun to write in place, they wait until you repeat it.

If there is none, cancel the backup or restore test that is in progress or was requested. It counts as
failed, so it is tried again after five minutes or more.`,
		Example: `  skep volume cancel shop_data`,
		Args:    cmdutil.Args(1, 1),
	}
	arg := addStackArgument(c)
	c.RunE = func(c *cobra.Command, given []string) error {
		stack, err := arg.resolve(a, given[0])
		if err != nil {
			return err
		}
		if stack != nil {
			return cancelStack(c.Context(), a, stack)
		}
		err = cancelTransfer(c.Context(), a, given[0])
		if !notFound(err) {
			return err
		}
		req := &skepv1.CancelBackupRequest{Name: given[0]}
		other := cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).CancelBackup, req), func(r *skepv1.CancelBackupResponse) error {
			printCanceledBackup(a, r)
			return nil
		})
		if notFound(other) {
			return fmt.Errorf("%w; no backup or restore test is in progress either", err)
		}
		return other
	}
	return c
}

func printCanceledBackup(a *cmdutil.App, r *skepv1.CancelBackupResponse) {
	a.Infof("canceled the %s of %s", map[bool]string{false: "backup", true: "restore test"}[r.GetTest()], volumes.SlotName(r.GetSlot()))
}

func notFound(err error) bool {
	failed, ok := errors.AsType[*skepclient.Error](err)
	return ok && failed.StatusCode == http.StatusNotFound
}

func cancelTransfer(ctx context.Context, a *cmdutil.App, name string) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).CancelTransfer, &skepv1.VolumeSelector{Name: name}),
		func(t *skepv1.VolumeTransfer) error {
			if t.GetGroup() != nil && t.GetKind() != skepv1.VolumeTransfer_MOVE {
				defer a.Infof("the rest of the %s ends with it: `skep status` shows whether its services run", transfers.StackTitle(t))
			}
			if a.Infof("canceled the %s", transfers.Title(t)); t.GetPartial() {
				a.Infof("it had begun to write, so no task starts on that data: %s", transfers.PartialAdvice(t))
			}
			return nil
		})
}

// runTransfer starts a transfer, describes it, and waits for it.
func runTransfer(ctx context.Context, a *cmdutil.App, start cmdutil.Request[*skepv1.VolumeTransfer], plan, detach bool) error {
	t, err := cmdutil.Call(ctx, a, start)
	if err != nil {
		return err
	}
	printTransfer(a, t)
	if t.GetKind() == skepv1.VolumeTransfer_RESTORE && !transfers.UsesStandby(t) && !a.JSON {
		warnOfRestore(ctx, a, t)
	}
	if plan || detach {
		return a.PrintResponse(t, nil)
	}
	live, switched, started := a.Live(), time.Time{}, t
	err = cmdutil.Poll(ctx, a, (*skepclient.Client).ListTransfers, func(list *skepv1.ListTransfersResponse) bool {
		t = refreshed(t, list.GetTransfers())
		if transfers.Starting(t) {
			switched = cmp.Or(switched, time.Now())
			live.Show([]string{strings.TrimSuffix("starting the tasks on node "+t.GetTo()+": "+t.GetProgress(), ": ")})
			return time.Since(switched) > startTimeout
		}
		if !transfers.Ended(t) {
			live.Show([]string{transferProgress(t, cmdutil.TerminalWidth(a.Out) > 0)})
		}
		return transfers.Ended(t)
	})
	if err != nil {
		return cmdutil.Unfinished(err, "the "+transfers.Title(t)+" continues: `skep volume ls` shows its progress")
	}
	// Only the first response has these.
	t.Warnings, t.SinceBackup, t.Verification = started.GetWarnings(), started.GetSinceBackup(), started.GetVerification()
	return errors.Join(a.PrintResponse(t, nil), transferOutcome(a, t))
}

func printTransfer(a *cmdutil.App, t *skepv1.VolumeTransfer) {
	size := cmdutil.ByteSize(int64(t.GetBytes()))
	from := "from node " + t.GetFrom() + ", " + size
	switch b := t.GetBackup(); t.GetKind() { //nolint:exhaustive // a move is the default
	case skepv1.VolumeTransfer_RESTORE:
		from = fmt.Sprintf("from backup %.8s of %s, %s", b.GetSnapshot(), b.GetTime().AsTime().Local().Format(backupTime), size)
		if transfers.UsesStandby(t) {
			from = "from the standby copy of " + t.GetStandby().GetTime().AsTime().Format(time.RFC3339)
		}
	case skepv1.VolumeTransfer_FAILOVER:
		at := t.GetStandby().GetTime().AsTime()
		from = fmt.Sprintf("without what was written after %s (%s)", at.Format(time.RFC3339), cmdutil.Ago(at))
	case skepv1.VolumeTransfer_REVERT:
		from = "to its old copy there, without what was written since"
		if transfers.HasSource(t) {
			from += "; the copy in use is kept for a day"
		}
	}
	a.Infof("%s, %s", transfers.Title(t), from)
	for _, line := range planfmt.RestoredPlaces(t) {
		a.Infof("%s", line)
	}
	var slots []string
	for _, slot := range t.GetSlots() {
		slots = append(slots, volumes.SlotName(slot))
	}
	if len(slots) > 0 && transfers.HasSource(t) && len(t.GetVolumes()) > 0 {
		a.Infof("tasks that stop for the switch: %s", phrase.Few(slots))
	} else if transfers.IsFailover(t) {
		a.Infof("replicas that fail over: %s", phrase.Few(slots))
	}
	if transfers.UsesStandby(t) {
		a.Infof("%s", strings.Join(describeVerification(t.GetVerification()), "\n"))
	}
}

// transferOutcome reports how a transfer has ended.
func transferOutcome(a *cmdutil.App, t *skepv1.VolumeTransfer) error {
	switch {
	case t.GetPartial():
		return fmt.Errorf("the %s is incomplete (%s), so no task starts on that data: %s", transfers.Title(t), t.GetError(),
			transfers.PartialAdvice(t))
	case t.GetCanceled():
		return fmt.Errorf("the %s was canceled", transfers.Title(t))
	case t.GetStep() == skepv1.VolumeTransfer_FAILED:
		return fmt.Errorf("the %s failed, and no data was changed: %s", transfers.Title(t), t.GetError())
	case transfers.Starting(t):
		return fmt.Errorf("the %s is done, but the tasks are not ready after %s: `skep explain %s` says why",
			transfers.Title(t), startTimeout, transfers.Owner(t))
	case transfers.IsFailover(t):
		a.Infof("done; what node %s has of the old data is kept, and no task starts on it", t.GetFrom())
	case t.GetRetained() && t.GetKind() == skepv1.VolumeTransfer_REVERT:
		a.Infof("done; for a day, repeating `skep volume revert %s` goes back through any earlier restores, and then to "+
			"the replaced copy on node %s", volumes.SlotName(t.GetSlots()[0]), t.GetFrom())
	case t.GetRetained() && len(t.GetDirectories()) > 0:
		a.Infof("done; for a day, `skep volume revert %s` goes back to the old copy of the volumes, but not of the directories",
			volumes.SlotName(t.GetSlots()[0]))
	case t.GetRetained():
		a.Infof("done; for a day, `skep volume revert %s` goes back to the old copy on node %s", volumes.SlotName(t.GetSlots()[0]), t.GetFrom())
	default:
		a.Infof("done")
	}
	return nil
}

func transferLine(t *skepv1.VolumeTransfer) string {
	return transfers.Title(t) + ": " + transferProgress(t, true)
}

// transferProgress describes what a transfer does. Unless exact is set, the text changes only with every tenth of
// the data.
func transferProgress(t *skepv1.VolumeTransfer, exact bool) string {
	copied := t.GetCopiedBytes()
	if !exact {
		copied -= copied % max(1, t.GetBytes()/10)
	}
	if copied == 0 || t.GetStep() != skepv1.VolumeTransfer_COPYING {
		return transfers.State(t)
	}
	return fmt.Sprintf("%s (sent %s; the data has %s)", transfers.State(t),
		cmdutil.ByteSize(int64(copied)), cmdutil.ByteSize(int64(t.GetBytes())))
}
