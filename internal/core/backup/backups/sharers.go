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

// LastKnown returns the statuses with the last good backup of a slot's files, and with its last dump, also under
// another or a former name. Each is nil if the state knows none, or if the other one has replaced it.
func LastKnown(s *store.Snapshot, record *skepv1.SlotVolumes) (files, dump *skepv1.BackupStatus) {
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
		switch good := status.GetGood(); {
		case good.GetDump():
			dump = later(dump, status)
		case good != nil:
			files = later(files, status)
		}
	}
	dumps := selectionOf(volumes.Service(s, record).GetSpec(), AllTarget(s)).dumps()
	if own := Status(s, record); dumps && own.GetGood().GetDump() { // not that of a service which shares its volume
		dump = own
	}
	isMissing := func(v *skepv1.LocalVolume) bool { return !Contains(files.GetGood(), v.GetName()) }
	switch {
	case files == nil || dump == nil:
	case !dumps && later(dump, files) == files:
		dump = nil
	case slices.ContainsFunc(record.GetCurrent().GetVolumes(), isMissing): // as if a label excludes the database's files
		files = nil
	}
	return files, dump
}

// later returns the status with the later good backup, or b after a tie. a may be nil.
func later(a, b *skepv1.BackupStatus) *skepv1.BackupStatus {
	if b.GetGood().GetStartedAt().AsTime().Before(a.GetGood().GetStartedAt().AsTime()) {
		return a
	}
	return b
}
