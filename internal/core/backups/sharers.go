package backups

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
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

// LastKnown returns the status with the last good backup of a slot's data: its own, or else the newest of a slot that has
// used the same volume, such as its service under a former name. It is nil if the state knows no backup.
func LastKnown(s *store.Snapshot, record *skepv1.SlotVolumes) (last *skepv1.BackupStatus) {
	if own := Status(s, record); own.GetGood() != nil {
		return own
	}
	for _, other := range sharers(volumes.List(s, ""), record) {
		status := Status(s, other)
		if good := status.GetGood(); good != nil && !good.GetStartedAt().AsTime().Before(last.GetGood().GetStartedAt().AsTime()) {
			last = status
		}
	}
	return last
}
