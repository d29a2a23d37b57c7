package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// backupTime is how the times of backups are shown, in the local time zone.
const backupTime = "2006-01-02 15:04:05"

func volumeBackupCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.RequestBackupRequest)
	c := requestCommand(a, req, &cobra.Command{
		Use:   "backup STACK|VOLUME",
		Short: "Back up a stack or a volume now",
		Long: `Back up all data of a stack now, or a volume with the other data of its replica, and wait for the result.
VOLUME may also be a service or the path of a directory. The swarm needs a target with --all, or the
service the label skep.backup, whose settings apply.

For a stack, the command fails if data that it writes gets no backup, unless that is excluded or dismissed.`,
		Example: `  skep volume backup shop
  skep volume backup shop_data`,
	})
	c.Flags().BoolVar(&req.AcceptSize, "accept-size", false, "let the earlier backups expire although the data has shrunk")
	arg, backUpSlot := addStackArgument(c), c.RunE
	arg.isHarmless = true
	c.RunE = func(c *cobra.Command, given []string) error {
		stack, err := arg.resolve(a, given[0])
		if err != nil {
			return err
		}
		if stack == nil {
			return backUpSlot(c, given)
		}
		detach, _ := c.Flags().GetBool("detach") // it exists
		return backUpStack(c.Context(), a, &skepv1.RequestStackBackupRequest{Stack: stack.GetStack(), AcceptSize: req.GetAcceptSize()}, detach)
	}
	return c
}

func volumeTestCommand(a *cmdutil.App) *cobra.Command {
	return requestCommand(a, &skepv1.RequestBackupRequest{Test: true}, &cobra.Command{
		Use:   "test VOLUME",
		Short: "Test the last backup of a volume now",
		Long: `Restore the last backup of a volume to scratch space on its node, verify it, and run the command in the
label skep.backup.test on it. The volume is not changed. The swarm does this by itself once a week,
or once a month from 1 GB on; the label skep.backup.test-interval changes that.`,
		Example: `  skep volume test shop_data`,
	})
}

// requestCommand completes a command that asks for a backup or a test, and waits for it.
func requestCommand(a *cmdutil.App, req *skepv1.RequestBackupRequest, c *cobra.Command) *cobra.Command {
	detach := c.Flags().BoolP("detach", "d", false, "do not wait for the result")
	c.Args = cmdutil.Args(1, 1)
	c.RunE = func(c *cobra.Command, given []string) error {
		req.Name = given[0]
		asked, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RequestBackup, req))
		if err != nil {
			return err
		}
		what := "backup of " + volumes.SlotName(asked.GetSlot())
		if req.GetTest() {
			what = "restore test of " + volumes.SlotName(asked.GetSlot())
		}
		if a.Infof("requested a %s, with target %s", what, asked.GetTarget()); *detach {
			return a.PrintResponse(asked, nil)
		}
		result, err := awaitResult(c.Context(), a, asked, req.GetTest())
		if err != nil {
			return cmdutil.Unfinished(err, "the "+what+" continues: `skep volume ls` shows its result")
		}
		if err := a.PrintResponse(result, nil); err != nil {
			return err
		}
		if !req.GetTest() && result.GetError() == "" {
			defer noteLeftOut(c.Context(), a, asked)
		}
		return reportResult(a, what, result)
	}
	return c
}

// reportResult prints the result of a backup or a test that has succeeded, and returns that of another as an error.
func reportResult(a *cmdutil.App, what string, result *skepv1.BackupResult) error {
	if result.GetError() != "" {
		outcome := map[bool]string{true: "has not passed", false: "failed"}[result.GetSkipped()]
		return fmt.Errorf("the %s %s: %s", what, outcome, result.GetError())
	}
	if backups.StoredNothing(result) {
		return fmt.Errorf("the %s has stored nothing, because none of its data is covered", what)
	}
	a.Infof("the %s succeeded: backup %.8s, %s", what, result.GetSnapshot(), cmdutil.ByteSize(int64(result.GetBytes())))
	if paused := time.Duration(result.GetPausedMillis()) * time.Millisecond; paused >= time.Second {
		a.Infof("its containers were paused for %s", paused.Round(time.Second/10))
	}
	if result.GetWarning() != "" {
		a.Infof("warning: %s", result.GetWarning())
	}
	return nil
}

// noteLeftOut names the data of a service that its backup has left out.
func noteLeftOut(ctx context.Context, a *cmdutil.App, status *skepv1.BackupStatus) {
	list, _ := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListPlaces, false)) // the backup has succeeded regardless
	a.NoteUncovered(slices.DeleteFunc(list.GetPlaces(), func(p *skepv1.Place) bool {
		return p.GetService() != status.GetSlot().GetService() && backups.SeriesOf(p) != backups.SeriesOf(status)
	}))
}

// awaitResult returns the result of the first attempt that began after a request.
func awaitResult(ctx context.Context, a *cmdutil.App, asked *skepv1.BackupStatus, test bool) (result *skepv1.BackupResult, err error) {
	said := ""
	err = cmdutil.Poll(ctx, a, (*skepclient.Client).ListBackupStatus, func(list *skepv1.ListBackupStatusResponse) bool {
		var waiting string
		result, waiting = backups.ResultOf(list.GetSlots(), asked, test)
		if waiting != "" && waiting != said {
			a.Infof("%s", waiting)
			said = waiting
		}
		return result != nil
	})
	return result, err
}

func volumeBackupsCommand(a *cmdutil.App) *cobra.Command {
	selector := new(skepv1.BackupSelector)
	c := &cobra.Command{
		Use:   "backups STACK|VOLUME",
		Short: "List the backups of a stack or a volume",
		Long: `List the backups of all data of a stack, or of a volume, as the target has them. For a service that this
swarm does not know, as after the loss of another, name it as SERVICE or SERVICE.SLOT.`,
		Example: `  skep volume backups shop
  skep volume backups shop_db --from offsite`,
		Args: cmdutil.Args(1, 1),
	}
	arg := addStackArgument(c)
	arg.isHarmless = true
	c.RunE = func(c *cobra.Command, given []string) error {
		stack, err := arg.resolve(a, given[0])
		if err != nil {
			return err
		}
		if stack != nil {
			return listStackBackups(c.Context(), a, stack, selector.GetTarget())
		}
		selector.Name = given[0]
		return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListVolumeBackups, selector),
			func(r *skepv1.ListVolumeBackupsResponse) error { return printBackups(a, r) })
	}
	addTargetFlag(c, selector)
	return c
}

// printBackups prints the backups of a slot.
func printBackups(a *cmdutil.App, r *skepv1.ListVolumeBackupsResponse) error {
	if len(r.GetBackups()) == 0 {
		a.Infof("Target %s has no backups under the name %s. Those of a renamed service are under its former name, "+
			"those of another slot under SERVICE.SLOT, and `skep status` reports those that are lost.",
			r.GetTarget(), volumes.SlotName(r.GetSlot()))
		return nil
	}
	if n := r.GetBackups()[len(r.GetBackups())-1].GetPrimarySlot(); n != 0 && n != r.GetSlot().GetSlot() {
		defer a.Infof("These are the backups of %s. The primary slot was %s.%d.", volumes.SlotName(r.GetSlot()), r.GetSlot().GetService(), n)
	}
	if successor := r.GetBackups()[len(r.GetBackups())-1].GetSuccessor(); successor != "" {
		defer a.Infof("Later backups of this data are those of %s.", successor)
	}
	return printBackupTable(a, r.GetBackups())
}

// printBackupTable prints a list of backups. It names their swarms only if some are from another one.
func printBackupTable(a *cmdutil.App, list []*skepv1.VolumeBackup) error {
	header := []string{"BACKUP", "TIME", "MODE", "VOLUMES", "SIZE", "TESTED"}
	if slices.ContainsFunc(list, (*skepv1.VolumeBackup).GetForeign) {
		header = append(header, "SWARM")
	}
	var rows [][]string
	for _, b := range list {
		swarm := "this"
		if b.GetForeign() || b.GetSwarm() == "" {
			swarm = cmdutil.OrDash(fmt.Sprintf("%.12s", b.GetSwarm()))
		}
		if b.GetEarlierGeneration() || b.GetForeign() && !backups.Began(b.GetSwarm()).IsZero() {
			swarm += ", generation " + backups.GenerationOf(b.GetSwarm())
		}
		tested := "-"
		if b.GetTested() {
			tested = "yes"
		} else if b.GetTestFailed() {
			tested = "failed"
		}
		rows = append(rows, []string{
			fmt.Sprintf("%.8s", b.GetSnapshot()), b.GetTime().AsTime().Local().Format(backupTime), b.GetMode(),
			cmdutil.OrDash(strings.Join(slices.Concat(b.GetVolumes(), b.GetDirectories()), ", ")),
			cmdutil.ByteSize(int64(b.GetBytes())), tested, swarm,
		}[:len(header)])
	}
	return a.Table(header, rows)
}

func addTargetFlag(c *cobra.Command, selector *skepv1.BackupSelector) {
	c.Flags().StringVar(&selector.Target, "from", "", "the backup target (default: that of the service, or the only one)")
}
