package servicecmd

import (
	"context"
	"slices"
	"strings"

	units "github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [SERVICE]",
		Short: "List the volumes of all nodes, with their users, sizes and backups",
		Long: `List the named volumes of all nodes, with their users, sizes, last backups and last restore tests.

A replica has one current copy of its volumes, also after its service was removed, and may have copies
that it left behind on other nodes. Volumes that no replica has recorded follow, such as those of
global services and standalone containers. docker volume ls --cluster lists cluster volumes.`,
		Example: `  skep volume ls shop_db`,
		Args:    cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			service := strings.Join(given, "")
			return cmdutil.Show(c.Context(), a, func(api *skepclient.Client, ctx context.Context) (*skepv1.VolumeOverview, error) {
				return volumeOverview(ctx, api, service)
			}, func(o *skepv1.VolumeOverview) error { return printVolumes(a, o, service == "") })
		},
	}
}

// volumeOverview returns the records, with as much of the rest as the user may see and the leader's version knows.
func volumeOverview(ctx context.Context, api *skepclient.Client, service string) (*skepv1.VolumeOverview, error) {
	records, err := api.ListVolumes(ctx, service)
	if err != nil {
		return nil, err
	}
	o := &skepv1.VolumeOverview{Slots: records.GetSlots()}
	nodes, err := api.ListNodeVolumes(ctx)
	if err != nil {
		o.Warnings = []string{err.Error()}
		return o, nil //nolint:nilerr // it has become a warning
	}
	moves, err := api.ListTransfers(ctx)
	if err != nil {
		return nil, err
	}
	backups, err := api.ListBackupStatus(ctx)
	o.Volumes, o.Warnings, o.Transfers, o.Backups = nodes.GetVolumes(), nodes.GetWarnings(), moves.GetTransfers(), backups.GetSlots()
	if err != nil { // auditors may not read the output of backup commands
		o.Warnings = append(o.Warnings, "the last backups and tests are not shown: "+err.Error())
	}
	if service != "" {
		has := func(match func(*skepv1.SlotVolumes) bool) bool { return slices.ContainsFunc(o.GetSlots(), match) }
		o.Volumes = slices.DeleteFunc(o.Volumes, func(v *skepv1.NodeVolume) bool { return !recorded(o, v) })
		o.Transfers = slices.DeleteFunc(o.Transfers, func(t *skepv1.VolumeTransfer) bool {
			return !has(func(r *skepv1.SlotVolumes) bool { return transfers.Involves(t, r) })
		})
		o.Backups = slices.DeleteFunc(o.Backups, func(b *skepv1.BackupStatus) bool {
			return !strings.EqualFold(b.GetSlot().GetService(), service)
		})
	}
	return o, nil
}

func recorded(o *skepv1.VolumeOverview, v *skepv1.NodeVolume) bool {
	return slices.ContainsFunc(o.GetSlots(), func(r *skepv1.SlotVolumes) bool {
		copies := slices.Concat([]*skepv1.VolumeCopy{r.GetCurrent()}, r.GetOthers(), r.GetUnmounted())
		return slices.ContainsFunc(copies, func(c *skepv1.VolumeCopy) bool {
			return c.GetNodeId() == v.GetNodeId() && volumes.Has(c, v.GetName())
		})
	})
}

func printVolumes(a *cmdutil.App, o *skepv1.VolumeOverview, all bool) error {
	var rows [][]string
	for _, record := range o.GetSlots() {
		rows = append(rows, slotRows(o, record)...)
	}
	for _, v := range o.GetVolumes() {
		if users := slices.Concat(v.GetTasks(), v.GetContainers()); all && !recorded(o, v) {
			state := "not recorded"
			if v.GetDriver() != "local" {
				state = "driver " + v.GetDriver()
			}
			usedBy := cmdutil.OrDash(cmdutil.ListSome(users))
			rows = append(rows, []string{usedBy, v.GetName(), v.GetHostname(), state, byteSize(v.GetBytes()), "-", "-"})
		}
	}
	if len(rows) == 0 {
		a.Infof("No service has started with a local volume.")
	} else if err := a.Table([]string{"USED BY", "VOLUMES", "NODE", "STATE", "SIZE", "LAST BACKUP", "LAST TEST"}, rows); err != nil {
		return err
	}
	for _, t := range o.GetTransfers() {
		if t.GetStep() != skepv1.VolumeTransfer_DONE {
			a.Infof("%s", transferLine(t))
		}
	}
	for _, b := range o.GetBackups() {
		if text := b.GetLast().GetError(); text != "" {
			a.Infof("last backup of %s: %q", volumes.SlotName(b.GetSlot()), text)
		}
		if text := b.GetLastTest().GetError(); text != "" {
			a.Infof("last restore test of %s: %q", volumes.SlotName(b.GetSlot()), text)
		}
	}
	for _, warning := range o.GetWarnings() {
		a.Infof("warning: the list is incomplete: %s", warning)
	}
	return nil
}

// slotRows returns a row for each copy of a slot's volumes.
func slotRows(o *skepv1.VolumeOverview, record *skepv1.SlotVolumes) (rows [][]string) {
	slot := volumes.SlotName(record)
	add := func(c *skepv1.VolumeCopy, state, backup, test string) {
		size := int64(-1)
		for _, v := range o.GetVolumes() {
			if v.GetNodeId() == c.GetNodeId() && volumes.Has(c, v.GetName()) && v.GetBytes() >= 0 {
				size = max(size, 0) + v.GetBytes()
			}
		}
		names, node := cmdutil.OrDash(volumes.Names(c)), cmdutil.OrDash(c.GetHostname())
		rows = append(rows, []string{slot, names, node, state, byteSize(size), backup, test})
	}
	state := "current"
	switch c := record.GetCurrent(); {
	case c == nil && record.GetHeld() != "":
		state = "waits for a restore"
	case c == nil:
		state = "released"
	case c.GetLost():
		state = "deleted or replaced"
	case record.GetStay():
		state = "current, skep.stay"
	case record.GetProtected():
		state = "current, protected"
	}
	sibling := func(r *skepv1.SlotVolumes) bool { return r != record && r.GetService() == record.GetService() }
	if record.GetPrimary() && slices.ContainsFunc(o.GetSlots(), sibling) {
		state += ", primary"
	}
	if record.GetRemoved() {
		state += ", no replica"
	}
	backup, test := "-", "-"
	for _, b := range o.GetBackups() {
		if volumes.SlotName(b.GetSlot()) == slot {
			backup, test = lastResult(b.GetGood(), b.GetLast()), lastResult(b.GetGoodTest(), b.GetLastTest())
		}
	}
	add(record.GetCurrent(), state, backup, test)
	for _, c := range record.GetUnmounted() {
		add(c, "no longer mounted", "-", "-")
	}
	for _, c := range record.GetOthers() {
		if state = "left behind "; c.GetLost() {
			state = "found deleted "
		}
		add(c, state+cmdutil.Ago(c.GetLeftAt().AsTime()), "-", "-")
	}
	for _, t := range o.GetTransfers() {
		if t.GetRetained() && transfers.Involves(t, record) {
			rows = append(rows, []string{
				slot, strings.Join(transfers.Names(t), ", "), t.GetFrom(), "old copy, replaced " + cmdutil.Ago(t.GetEndedAt().AsTime()), "-", "-", "-",
			})
		}
	}
	return rows
}

func lastResult(good, last *skepv1.BackupResult) string {
	text := "none recorded" // a restored state does not know the backups that were made after it
	if good != nil {
		text = cmdutil.Ago(good.GetStartedAt().AsTime())
	}
	if last.GetSkipped() {
		text += " (command did not run)"
	} else if last.GetError() != "" {
		text += " (last attempt failed)"
	}
	return text
}

// byteSize formats a size, which is unknown if it is negative.
func byteSize(bytes int64) string {
	if bytes < 0 {
		return "-"
	}
	return units.HumanSizeWithPrecision(float64(bytes), 3)
}
