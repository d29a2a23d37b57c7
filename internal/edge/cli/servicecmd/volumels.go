package servicecmd

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

func volumeLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [SERVICE | VOLUME]",
		Short: "List the volumes of all nodes, with their users, sizes and backups",
		Long: `List the named volumes of all nodes, with one row for each copy: its size, the replicas that use it, and
the last backup and restore test of its data. The directories that services mount follow. For data that
no backup covers, a note says why, and how to cover it.

The home is the copy at which new tasks start. A separate copy is used by some replicas in its place,
and an unused one by none. A standby copy is listed with its age, and no task uses it until skep volume
failover. Replicas in parentheses used the copy last, and were removed or no longer mount it. Volumes with a
driver follow; docker volume ls --cluster lists cluster volumes.`,
		Example: `  skep volume ls shop_db`,
		Args:    cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			service := strings.Join(given, "")
			return cmdutil.Show(c.Context(), a, func(api *skepclient.Client, ctx context.Context) (*skepv1.VolumeOverview, error) {
				o, err := volumeOverview(ctx, api, service, a.Concurrency())
				if service != "" && len(o.GetCopies())+len(o.GetPlaces())+len(o.GetVolumes()) == 0 {
					if all, allErr := volumeOverview(ctx, api, "", a.Concurrency()); allErr == nil && keepVolume(all, service) {
						return all, nil
					}
				}
				return o, err
			}, func(o *skepv1.VolumeOverview) error { return printVolumes(a, o) })
		},
	}
}

// volumeOverview returns the records, with as much of the rest as the user may see and the leader's version knows.
func volumeOverview(ctx context.Context, api *skepclient.Client, service string, concurrency int) (*skepv1.VolumeOverview, error) {
	var (
		o                                   = new(skepv1.VolumeOverview)
		err, nodesErr, movesErr, backupsErr error
	)
	parallel.Do(concurrency, func() {
		records, failed := api.ListVolumes(ctx, service)
		o.Slots, o.Copies, err = records.GetSlots(), records.GetCopies(), failed
	}, func() {
		nodes, failed := api.ListNodeVolumes(ctx)
		o.Volumes, o.Warnings, nodesErr = nodes.GetVolumes(), nodes.GetWarnings(), failed
	}, func() {
		moves, failed := api.ListTransfers(ctx)
		o.Transfers, movesErr = moves.GetTransfers(), failed
	}, func() {
		backups, failed := api.ListBackupStatus(ctx)
		o.Backups, backupsErr = backups.GetSlots(), failed
	}, func() {
		places, _ := api.ListPlaces(ctx, false) // the other calls report an error
		o.Places = places.GetPlaces()
	})
	isOfService := func(p *skepv1.Place) bool { return strings.EqualFold(p.GetService(), service) }
	refusal, isRefused := errors.AsType[*skepclient.Error](err)
	isMounted := func(v *skepv1.NodeVolume) bool { return mounts(o, service, v) }
	hasData := slices.ContainsFunc(o.GetPlaces(), isOfService) || slices.ContainsFunc(o.GetVolumes(), isMounted)
	lacksOnlyRecords := isRefused && refusal.StatusCode == http.StatusNotFound && hasData
	switch {
	case err != nil && !lacksOnlyRecords:
		return nil, err
	case nodesErr != nil:
		o.Warnings = []string{nodesErr.Error()}
	case movesErr != nil:
		return nil, movesErr
	case backupsErr != nil: // auditors may not read the output of backup commands
		o.Warnings = append(o.Warnings, "the last backups and tests are not shown: "+backupsErr.Error())
	}
	if service != "" {
		has := func(match func(*skepv1.SlotVolumes) bool) bool { return slices.ContainsFunc(o.GetSlots(), match) }
		o.Volumes = slices.DeleteFunc(o.Volumes, func(v *skepv1.NodeVolume) bool { return !recorded(o, v) && !isMounted(v) })
		o.Transfers = slices.DeleteFunc(o.Transfers, func(t *skepv1.VolumeTransfer) bool {
			return !has(func(r *skepv1.SlotVolumes) bool { return transfers.Involves(t, r) })
		})
		o.Places = slices.DeleteFunc(o.Places, func(p *skepv1.Place) bool { return !isOfService(p) })
		o.Backups = slices.DeleteFunc(o.Backups, func(b *skepv1.BackupStatus) bool {
			return !strings.EqualFold(b.GetSlot().GetService(), service) && !storesPlace(o, b)
		})
		return o, addCopiesOfOthers(ctx, api, o)
	}
	return o, nil
}

// mounts reports whether a task of a service mounts a volume, or would on that node. The swarm records no copies for a
// global service, nor of a volume with a driver.
func mounts(o *skepv1.VolumeOverview, service string, v *skepv1.NodeVolume) bool {
	isTask := func(slot string) bool {
		name, _, _ := strings.Cut(slot, ".")
		return strings.EqualFold(name, service)
	}
	isPlace := func(p *skepv1.Place) bool {
		return strings.EqualFold(p.GetService(), service) && p.GetName() == v.GetName() && p.GetNodeId() == ""
	}
	return slices.ContainsFunc(v.GetTasks(), isTask) || slices.ContainsFunc(o.GetPlaces(), isPlace)
}

// addCopiesOfOthers adds the copies that the swarm has recorded for other services, if the overview has their volumes.
func addCopiesOfOthers(ctx context.Context, api *skepclient.Client, o *skepv1.VolumeOverview) error {
	unlisted := slices.DeleteFunc(slices.Clone(o.GetVolumes()), func(v *skepv1.NodeVolume) bool { return recorded(o, v) })
	if len(unlisted) == 0 {
		return nil
	}
	all, err := api.ListVolumes(ctx, "")
	for _, c := range all.GetCopies() {
		if slices.ContainsFunc(unlisted, func(v *skepv1.NodeVolume) bool { return isCopyOf(c, v) }) {
			o.Copies = append(o.Copies, c)
		}
	}
	return err
}

// keepVolume removes from an overview what does not concern a volume, and reports whether any of it remains.
func keepVolume(o *skepv1.VolumeOverview, name string) bool {
	o.Copies = slices.DeleteFunc(o.Copies, func(c *skepv1.ListedCopy) bool { return c.GetVolume() != name })
	o.Volumes = slices.DeleteFunc(o.Volumes, func(v *skepv1.NodeVolume) bool { return v.GetName() != name })
	o.Transfers = slices.DeleteFunc(o.Transfers, func(t *skepv1.VolumeTransfer) bool { return !slices.Contains(transfers.Names(t), name) })
	o.Slots = slices.DeleteFunc(o.Slots, func(r *skepv1.SlotVolumes) bool { return !volumes.Has(r.GetCurrent(), name) })
	o.Places = slices.DeleteFunc(o.Places, func(p *skepv1.Place) bool { return p.GetName() != name })
	o.Backups = slices.DeleteFunc(o.Backups, func(b *skepv1.BackupStatus) bool {
		return !storesPlace(o, b) && !slices.ContainsFunc(o.GetSlots(), func(r *skepv1.SlotVolumes) bool {
			return volumes.SlotName(r) == volumes.SlotName(b.GetSlot())
		})
	})
	return len(o.GetCopies())+len(o.GetPlaces())+len(o.GetVolumes()) > 0
}

// storesPlace reports whether a status is that of the backups of a listed place.
func storesPlace(o *skepv1.VolumeOverview, status *skepv1.BackupStatus) bool {
	return slices.ContainsFunc(o.GetPlaces(), func(p *skepv1.Place) bool { return backups.SeriesOf(p) == backups.SeriesOf(status) })
}

// recorded reports whether a volume is one of the listed copies.
func recorded(o *skepv1.VolumeOverview, v *skepv1.NodeVolume) bool {
	return slices.ContainsFunc(o.GetCopies(), func(c *skepv1.ListedCopy) bool { return isCopyOf(c, v) })
}

func isCopyOf(c *skepv1.ListedCopy, v *skepv1.NodeVolume) bool {
	return c.GetNodeId() == v.GetNodeId() && c.GetVolume() == v.GetName() && c.GetRole() != skepv1.ListedCopy_STANDBY
}

func printVolumes(a *cmdutil.App, o *skepv1.VolumeOverview) error {
	if rows := volumeRows(o); len(rows) == 0 {
		a.Infof("No service has started with a local volume.")
	} else if err := a.Table([]string{"VOLUME", "NODE", "COPY", "SIZE", "USED BY", "LAST BACKUP", "LAST TEST"}, rows); err != nil {
		return err
	}
	a.NoteUncovered(o.GetPlaces())
	for _, record := range o.GetSlots() {
		switch {
		case record.GetCurrent() != nil || record.GetRemoved():
		case record.GetHeld() != "":
			a.Infof("%s waits for a restore.", volumes.SlotName(record))
		default:
			a.Infof("%s is released, and has no copy until its next task starts.", volumes.SlotName(record))
		}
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
	for _, v := range o.GetVolumes() {
		if takeover.IsTrial(v.GetLabels()) {
			a.Infof("%s on %s is a trial copy of `skep import --live`.", v.GetName(), v.GetHostname())
		}
	}
	for _, warning := range o.GetWarnings() {
		a.Infof("warning: the list is incomplete: %s", warning)
	}
	return nil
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
