package backups

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides what becomes of the status of a series that is no longer continued.

// LeftoverAge is for how long the service of some backups must have been gone before status notes them.
const LeftoverAge = 30 * 24 * time.Hour

// IsForgotten reports whether the status of a series that is not continued is to be deleted. A target with --all keeps
// track of its backups until a user deletes them.
func IsForgotten(s *store.Snapshot, status *skepv1.BackupStatus) bool {
	return !isTracked(s, status) && (status.GetAll() || transfers.Record(s, status.GetSlot()) == nil)
}

func isTracked(s *store.Snapshot, status *skepv1.BackupStatus) bool {
	if status.GetGood() == nil {
		return false
	}
	target, _ := Target(s, status.GetTarget()) // nil if it is gone
	return status.GetAll() || target.GetAll()
}

// MarkRemoved notes in a status since when its service is gone, and reports whether that has changed it.
func MarkRemoved(s *store.Snapshot, status *skepv1.BackupStatus, clock time.Time) bool {
	isRemoved := volumes.Service(s, status.GetSlot()) == nil && isTracked(s, status)
	if isRemoved == (status.GetRemovedAt() != nil) {
		return false
	}
	status.RemovedAt = nil
	if isRemoved {
		status.RemovedAt = timestamppb.New(clock)
	}
	return true
}

// Leftovers returns the status of each series whose service has been gone for LeftoverAge.
func Leftovers(s *store.Snapshot, clock time.Time) []*skepv1.BackupStatus {
	return slices.DeleteFunc(List(s), func(status *skepv1.BackupStatus) bool {
		return status.GetRemovedAt() == nil || clock.Sub(status.GetRemovedAt().AsTime()) < LeftoverAge
	})
}

// CheckUnneeded returns an error if one of some series has the only backup of a place that a service still mounts.
func (inv *Inventory) CheckUnneeded(list []*skepv1.BackupStatus) error {
	for _, p := range inv.Places() {
		has := func(status *skepv1.BackupStatus) bool { return Contains(status.GetGood(), p.GetName()) }
		if p.GetBackedUpAt() == nil && p.GetCoverage() != skepv1.Place_EXCLUDED && slices.ContainsFunc(list, has) {
			return model.Errorf(model.Precondition, "these are the only backups of %s, which service %s mounts: first run `skep backup now`",
				Title(p), p.GetService())
		}
	}
	return nil
}
