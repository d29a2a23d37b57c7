package backups

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// StatusOf returns the status of the series that stores a place, which may be nil; nil if none does. It has no good
// backup if the last one lacks the place, or is from before its slot left another copy.
func StatusOf(p *skepv1.Place, lookup func(Series) *skepv1.BackupStatus) *skepv1.BackupStatus {
	if p.GetSlot() == nil {
		return nil
	}
	status := lookup(SeriesOf(p))
	if status == nil || p.GetBackedUpAt() == nil {
		return &skepv1.BackupStatus{Slot: p.GetSlot(), All: p.GetAll(), Last: status.GetLast()}
	}
	return status
}

// OfCopy returns the status of the backups that the labels of a copy's writers make or have made last; nil if there are
// none. It is for copies without a place, as those of removed services, or of a leader without an inventory.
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
	isUnlisted := !backup.GetDump() && len(backup.GetVolumes())+len(backup.GetDirectories()) == 0 // before 0.19.0
	return (Contains(backup, volume) || isUnlisted) && !isOfOtherCopy(backup, record, volume)
}

// PlaceOf returns the place of a copy, or nil if no service mounts it.
func PlaceOf(c *skepv1.ListedCopy, places []*skepv1.Place) (found *skepv1.Place) {
	for _, p := range places {
		isCopy := p.GetKind() == skepv1.Place_VOLUME && p.GetName() == c.GetVolume() && p.GetNodeId() == c.GetNodeId()
		if isCopy && (found == nil || found.GetCoverage() == skepv1.Place_EXCLUDED) && c.GetRole() != skepv1.ListedCopy_STANDBY {
			found = p
		}
	}
	return found
}

func isOfOtherCopy(backup *skepv1.BackupResult, record *skepv1.SlotVolumes, volume string) bool {
	return slices.ContainsFunc(record.GetOthers(), func(left *skepv1.VolumeCopy) bool {
		return volumes.Has(left, volume) && left.GetLeftAt().AsTime().After(backup.GetStartedAt().AsTime())
	})
}

// AcceptCopy requests a backup if the last one is of a copy that the slot has left. Call it when a user dismisses that
// copy: its backup would otherwise pass for one of the current data.
func AcceptCopy(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
	for _, status := range statusesOf(tx.Snapshot(), record) {
		isOutdated := slices.ContainsFunc(record.GetCurrent().GetVolumes(), func(v *skepv1.LocalVolume) bool {
			return isOfOtherCopy(status.GetGood(), record, v.GetName())
		})
		if !isOutdated {
			continue
		}
		status.BackupsRequested++
		if err := Put(tx, random, status); err != nil {
			return err
		}
	}
	return nil
}
