package backups

import (
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

func statuses() store.Collection[*skepv1.BackupStatus] {
	return store.Collection[*skepv1.BackupStatus]{Kind: model.BackupKind, Description: "the last backups and restore tests of a slot"}
}

// Status returns the status of a slot's OwnSeries, nil if it has none. The caller owns it.
func Status(s *store.Snapshot, slot volumes.Slot) *skepv1.BackupStatus {
	return OwnSeries(slot).Status(s)
}

// List returns the status of each slot that has one.
func List(s *store.Snapshot) []*skepv1.BackupStatus { return statuses().List(s, "") }

// Put stores a status.
func Put(tx *store.Tx, random io.Reader, status *skepv1.BackupStatus) error {
	return statuses().Put(tx, random, SeriesOf(status).key(), status)
}

// Remove deletes the status of a series, if it has one.
func Remove(tx *store.Tx, series Series) error {
	if r := statuses().Resource(tx.Snapshot(), series.key()); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Labeled reports whether a service, which may be nil, has a schedule of backups.
func Labeled(service *api.Service) bool {
	return volumespec.HasBackupSchedule(service.GetSpec().GetAnnotations())
}

// Concerns reports whether an event changes a status, a target, a hold, or a service with backups.
func Concerns(e model.Event) bool {
	old, _ := e.Old.(*api.Service)
	updated, _ := e.New.(*api.Service)
	return Labeled(old) || Labeled(updated) || statuses().Concerns(e) || targets().Concerns(e) || holds.Concerns(e)
}
