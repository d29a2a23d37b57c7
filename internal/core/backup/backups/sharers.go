package backups

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the backups of a slot's data that another service has made.

// sharers returns the records that have a volume of a slot on the same node, including its own. Those of removed
// services are among them.
func sharers(all []*skepv1.SlotVolumes, record *skepv1.SlotVolumes) []*skepv1.SlotVolumes {
	current := record.GetCurrent()
	return slices.DeleteFunc(slices.Clone(all), func(other *skepv1.SlotVolumes) bool {
		shared := func(v *skepv1.LocalVolume) bool { return volumes.Has(other.GetCurrent(), v.GetName()) }
		return other.GetCurrent().GetNodeId() != current.GetNodeId() || !slices.ContainsFunc(current.GetVolumes(), shared)
	})
}

// statusesOf returns the status of each series that is named after a slot, and that has a good backup.
func statusesOf(s *store.Snapshot, slot volumes.Slot) []*skepv1.BackupStatus {
	list := []*skepv1.BackupStatus{Status(s, slot), Series{slot.GetService(), slot.GetSlot(), true}.Status(s)}
	return slices.DeleteFunc(list, func(status *skepv1.BackupStatus) bool { return status.GetGood() == nil })
}

// LastKnown returns the status with the last good backup of a slot's data: the dump of its labels, or else the newest that
// has one of its volumes, also under another or a former name. It is nil if the state knows no backup.
func LastKnown(s *store.Snapshot, record *skepv1.SlotVolumes) (last *skepv1.BackupStatus) {
	own := Status(s, record)
	if own.GetGood().GetDump() && (AllTarget(s) == nil || HasOwn(s, volumes.Service(s, record))) {
		return own
	}
	var candidates []*skepv1.BackupStatus
	for _, other := range sharers(volumes.List(s, ""), record) {
		candidates = append(candidates, Status(s, other))
	}
	for _, status := range List(s) {
		has := func(v *skepv1.LocalVolume) bool { return Contains(status.GetGood(), v.GetName()) }
		other := volumes.Find(s, status.GetSlot().GetService(), status.GetSlot().GetSlot()).GetCurrent()
		isElsewhere := other != nil && other.GetNodeId() != record.GetCurrent().GetNodeId() // replicas have volumes of the same name
		if !isElsewhere && slices.ContainsFunc(record.GetCurrent().GetVolumes(), has) {
			candidates = append(candidates, status)
		}
	}
	for _, status := range append(candidates, statusesOf(s, record)...) { // its own win a tie
		if good := status.GetGood(); good != nil && !good.GetStartedAt().AsTime().Before(last.GetGood().GetStartedAt().AsTime()) {
			last = status
		}
	}
	return last
}
