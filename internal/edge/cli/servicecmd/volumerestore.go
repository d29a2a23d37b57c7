package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func volumeRestoreCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.RestoreVolumeRequest)
	var detach, yes bool
	c := &cobra.Command{
		Use:   "restore STACK|SERVICE|VOLUME|PATH",
		Short: "Restore a stack, a service such as a database, a volume or a directory",
		Long: `Restore a volume from its newest backup, with the other volumes of its replica. The backup is restored
beside the volume and verified. Only then do the tasks stop, and start on the restored data. The data
that it replaces is kept for a day, for skep volume revert.

A path names a directory or a file of the node, and a service all its volumes and directories. A directory
is written only if it is missing or empty, and the services that mount it wait until it is complete.

For a stack, the command shows the time of each backup, and asks. The services with data stop once, and
start when all of it is back. If a part fails after another was replaced, they stay stopped until you repeat
the restore, or take it back with skep volume revert STACK. The command refuses if the stack writes data
that has no backup or that another stack mounts, unless --skip names that.

--replace also overwrites directories, and volumes that have no room for a second copy. It first verifies
that the backup is readable. There is no revert. If it is interrupted, repeat the command.

If the node with the volume is down and may still run the task, remove it first with skep nodes rm. The
services that share data with the replica are then restored with it. On a new swarm, restore before you
deploy, and name the service instead of the volume. If a lost volume has a newer standby copy, use
skep volume failover; a restore then needs --backup.

The command lists the secrets that have changed and the jobs that have run in the stack since the backup.
It warns if the backup is newer than the one from which the swarm's state was restored.`,
		Example: `  skep volume restore shop
  skep volume restore shop_db
  skep volume restore shop_data --at 2026-12-20 --node w2
  skep volume restore /srv/shop/uploads --replace
  skep volume restore shop_data --backup 4f2a91c7 --as shop_inspect
  skep volume restore shop_data --path photos/2026 --as shop_photos`,
		Args: cmdutil.Args(1, 1),
	}
	selector, arg := addBackupFlags(c), addStackArgument(c).withSkip("leave a volume, a directory or the data of a service as it is")
	c.RunE = func(c *cobra.Command, given []string) (err error) {
		req.Backup, err = selector(given[0])
		if err != nil {
			return err
		}
		arg.isHarmless = req.GetAs() != ""
		stack, err := arg.resolve(a, given[0])
		if err != nil {
			return err
		}
		if stack != nil {
			return restoreStack(c, a, req, arg.skip, yes, detach)
		}
		if err := checkPathKnown(c.Context(), a, req); err != nil {
			return err
		}
		if req.GetReplace() && !req.GetDryRun() && !yes {
			if err := confirmReplace(c.Context(), a, req); err != nil {
				return err
			}
		}
		return runTransfer(c.Context(), a, cmdutil.With((*skepclient.Client).RestoreVolume, req), req.GetDryRun(), detach)
	}
	c.Flags().StringVar(&req.Node, "node", "", "the node to restore on (default: that of the volume, or the scheduler's choice)")
	c.Flags().StringVar(&req.As, "as", "", "restore into a new volume of this name, and leave the service alone")
	c.Flags().StringVar(&req.Path, "path", "", "with --as: restore only this file or directory, relative to the root of the volume")
	c.Flags().BoolVar(&req.Replace, "replace", false, "overwrite directories, and volumes without room for a second copy")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "for a stack, or with --replace: do not ask")
	c.Flags().BoolVar(&req.DryRun, "plan", false, "show what would be restored, and change nothing")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the restore")
	return c
}

// checkPathKnown refuses --path if the leader would ignore it, and copy the whole volume.
func checkPathKnown(ctx context.Context, a *cmdutil.App, req *skepv1.RestoreVolumeRequest) error {
	if req.GetPath() == "" {
		return nil
	}
	_, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListPlaces, false)) // it is as new as --path
	return err
}

const overwriteWarning = "if the room for a second copy is gone when the restore begins, " +
	"the volumes are overwritten, and there is no revert"

// mayOverwrite reports whether a restore that is planned beside its volumes may still be made in place.
func mayOverwrite(t *skepv1.VolumeTransfer) bool {
	return t.GetReplace() && len(t.GetVolumes()) > 0 && transfers.HasSource(t) && !t.GetInPlace()
}

// confirmReplace shows the plan of a restore and asks. The request then selects no backup that is made meanwhile.
func confirmReplace(ctx context.Context, a *cmdutil.App, req *skepv1.RestoreVolumeRequest) error {
	plan := proto.CloneOf(req)
	plan.DryRun = true
	t, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).RestoreVolume, plan))
	if err != nil {
		return err
	}
	if a.JSON {
		return errors.New("--replace deletes data, and --json cannot ask: give --yes")
	}
	printTransfer(a, t)
	warnOfRestore(ctx, a, t)
	if mayOverwrite(t) {
		a.Infof(overwriteWarning)
	}
	if selector := req.GetBackup(); selector.GetSnapshot() == "" && selector.GetAt() == nil {
		for _, part := range transfers.ByBackup(t) {
			if at := part.GetBackup().GetTime(); at.AsTime().After(selector.GetAt().AsTime()) {
				selector.At = at
			}
		}
	}
	if len(t.GetDirectories()) > 0 && req.GetNode() == "" {
		req.Node = t.GetToNodeId()
	}
	return a.Confirm(false)
}

// warnOfRestore prints what a user may not expect of a restore. It is silent about what it cannot find out.
func warnOfRestore(ctx context.Context, a *cmdutil.App, t *skepv1.VolumeTransfer) {
	statuses, _ := cmdutil.Call(ctx, a, (*skepclient.Client).ListBackupStatus)
	for _, status := range statuses.GetSlots() {
		if test := status.GetLastTest(); test.GetSnapshot() == t.GetBackup().GetSnapshot() && test.GetError() != "" {
			a.Infof("warning: this backup has not passed its restore test: `skep volume backups %s` lists the others",
				volumes.SlotName(status.GetSlot()))
		}
	}
	for _, text := range t.GetWarnings() {
		a.Infof("warning: %s", text)
	}
	for _, line := range planfmt.SinceBackup(t.GetSinceBackup()) {
		a.Infof("%s", line)
	}
	if len(t.GetSlots()) > 0 {
		warnOfNewerCopy(ctx, a, t)
		return
	}
	records, _ := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListVolumes, ""))
	for _, record := range records.GetSlots() {
		if c := record.GetCurrent(); slices.ContainsFunc(transfers.Names(t), func(name string) bool { return volumes.Has(c, name) }) {
			a.Infof("warning: %s keeps its copy on node %s: switch to the restored one with `skep volume assign %[1]s %[3]s`",
				volumes.SlotName(record), c.GetHostname(), t.GetTo())
		}
	}
}

// warnOfSelected prints the warnings about a backup that the leader cannot send with a dump.
func warnOfSelected(ctx context.Context, a *cmdutil.App, selector *skepv1.BackupSelector) {
	list, _ := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListVolumeBackups, selector))
	selected, err := backups.Select(list.GetBackups(), selector, time.Now())
	if err != nil {
		return
	}
	if text := restores.NewerThanState(list.GetRestoredState(), selected); text != "" {
		_, _ = fmt.Fprintln(a.Err, "warning: "+text) // standard output may have the dump
	}
}

// warnOfNewerCopy points to an old copy that has more of the data of a lost node than the backup.
func warnOfNewerCopy(ctx context.Context, a *cmdutil.App, t *skepv1.VolumeTransfer) {
	list, _ := cmdutil.Call(ctx, a, (*skepclient.Client).ListTransfers)
	for _, old := range slices.Backward(list.GetTransfers()) {
		if !old.GetRetained() || !transfers.Involves(old, t.GetSlots()[0]) {
			continue
		}
		if at := old.GetEndedAt().AsTime(); t.GetFromLost() && at.After(t.GetBackup().GetTime().AsTime()) {
			a.Infof("warning: node %s has a copy that was in use until %s, after this backup: `skep volume revert %s` goes back to it",
				old.GetFrom(), at.Local().Format(backupTime), volumes.SlotName(t.GetSlots()[0]))
		}
		return
	}
}

func volumeDumpCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "dump SERVICE",
		Short: "Print a backup that was made by a dump command",
		Long: `Print what the command in the label skep.backup.dump printed for the newest backup. To restore it, give
it to the application's own tool. The command fails if the dump could not be read to its end.`,
		Example: `  skep volume dump shop_db -o shop.dump
  skep exec -i shop_db pg_restore -U postgres --dbname shop --clean --if-exists --single-transaction < shop.dump`,
		Args: cmdutil.Args(1, 1),
	}
	selector := addBackupFlags(c)
	out := c.Flags().StringP("output", "o", "", "file to write, once the dump is complete (default: standard output)")
	c.RunE = func(c *cobra.Command, given []string) error {
		of, err := selector(given[0])
		if err != nil {
			return err
		}
		if localfile.IsStdout(*out) && cmdutil.TerminalWidth(a.Out) > 0 {
			return errors.New("a dump may be large and need not be text: name a file with -o, or redirect the output")
		}
		dump, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ReadDump, of))
		if err != nil {
			return err
		}
		defer dump.Close() //nolint:errcheck // only read from
		if localfile.IsStdout(*out) {
			_, err = io.Copy(cmdutil.Raw(a.Out), dump)
		} else {
			_, err = localfile.Write(*out, 0o600, false, dump)
		}
		if err != nil {
			return fmt.Errorf("the dump of %s is incomplete: %w", given[0], err)
		}
		warnOfSelected(c.Context(), a, of)
		return nil
	}
	return c
}

// addBackupFlags adds the flags that choose a backup, and returns a function that reads them.
func addBackupFlags(c *cobra.Command) func(name string) (*skepv1.BackupSelector, error) {
	selector := new(skepv1.BackupSelector)
	addTargetFlag(c, selector)
	c.Flags().StringVar(&selector.Snapshot, "backup", "", "the ID of the backup, as skep volume backups lists it")
	at := c.Flags().String("at", "", `the newest backup up to this local date or time, such as 2026-12-20 or "2026-12-20 14:30"`)
	c.MarkFlagsMutuallyExclusive("backup", "at")
	return func(name string) (*skepv1.BackupSelector, error) {
		selector.Name = name
		if !c.Flags().Changed("at") {
			return selector, nil
		}
		end, err := endOf(*at)
		selector.At = timestamppb.New(end)
		return selector, err
	}
}

// endOf returns the last instant of the day, minute or second that a text names.
func endOf(text string) (time.Time, error) {
	if day, err := time.ParseInLocation(time.DateOnly, text, time.Local); err == nil {
		return day.AddDate(0, 0, 1).Add(-1), nil
	}
	for layout, unit := range map[string]time.Duration{
		"2006-01-02 15:04": time.Minute, "2006-01-02T15:04": time.Minute,
		backupTime: time.Second, "2006-01-02T15:04:05": time.Second, time.RFC3339: time.Second,
	} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t.Add(unit - 1), nil
		}
	}
	return time.Time{}, fmt.Errorf(`--at %q must be a date or a time, such as 2026-12-20, "2026-12-20 14:30" or 2026-12-20T14:30:00Z`, text)
}
