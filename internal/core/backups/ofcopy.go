package backups

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// OfCopy returns the status of the slot that has backed up a copy last, or that is going to; nil if none of its writers
// has backups. A backup that lacks the volume, or that is from before the slot left another copy, is not one of this
// data. lookup returns the record and the status of a slot, or nil for either.
func OfCopy(c *skepv1.ListedCopy, lookup func(volumes.Slot) (*skepv1.SlotVolumes, *skepv1.BackupStatus)) (best *skepv1.BackupStatus) {
	for _, u := range c.GetConsumers() {
		record, status := lookup(u)
		if status == nil || u.GetReadOnly() {
			continue
		}
		if !includes(status.GetGood(), record, c.GetVolume()) {
			status = &skepv1.BackupStatus{Slot: status.GetSlot(), Last: status.GetLast()}
		}
		if best == nil || status.GetGood().GetStartedAt().AsTime().After(best.GetGood().GetStartedAt().AsTime()) {
			best = status
		}
	}
	return best
}

// includes reports whether a backup of a slot has the data that is in one of its volumes now.
func includes(backup *skepv1.BackupResult, record *skepv1.SlotVolumes, volume string) bool {
	lacksVolume := len(backup.GetVolumes()) > 0 && !slices.Contains(backup.GetVolumes(), volume)
	return !lacksVolume && !isOfOtherCopy(backup, record, volume)
}

func isOfOtherCopy(backup *skepv1.BackupResult, record *skepv1.SlotVolumes, volume string) bool {
	return slices.ContainsFunc(record.GetOthers(), func(left *skepv1.VolumeCopy) bool {
		return volumes.Has(left, volume) && left.GetLeftAt().AsTime().After(backup.GetStartedAt().AsTime())
	})
}

// AcceptCopy requests a backup if the last one is of a copy that the slot has left. Call it when a user dismisses that
// copy: its backup would otherwise pass for one of the current data.
func AcceptCopy(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	status := Status(tx.Snapshot(), record)
	isOutdated := status.GetGood() != nil && slices.ContainsFunc(record.GetCurrent().GetVolumes(), func(v *skepv1.LocalVolume) bool {
		return isOfOtherCopy(status.GetGood(), record, v.GetName())
	})
	if !isOutdated {
		return nil
	}
	status.BackupsRequested++
	return Put(tx, random, status)
}
