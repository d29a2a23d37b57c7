package backups

import (
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Volumes returns the recorded volumes of a slot that its service still mounts.
func Volumes(s Slot) []*skepv1.LocalVolume {
	return slices.DeleteFunc(slices.Clone(s.Record.GetCurrent().GetVolumes()), func(v *skepv1.LocalVolume) bool {
		return !slices.ContainsFunc(s.Service.GetSpec().GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return volumespec.IsLocalVolume(m) && m.GetSource() == v.GetSource()
		})
	})
}

// Holders returns the slots whose backups have stopped tasks. A slot may occur more than once.
func Holders(s *store.Snapshot) []*skepv1.Slot {
	var list []*skepv1.Slot
	for _, hold := range volumes.BackupHolds(s) {
		list = append(list, hold.Of)
	}
	return list
}

// Hold stops the tasks of a slot for its backup, and those of the other slots that write to its volumes.
func Hold(tx *store.Tx, random io.Reader, of *skepv1.SlotVolumes) error {
	for _, record := range volumes.List(tx.Snapshot(), "") {
		if !volumes.Writes(tx.Snapshot(), record, of.GetCurrent()) {
			continue
		}
		if err := transfers.CheckIdle(tx.Snapshot(), record); err != nil {
			return model.Wrap(model.Unavailable, err, "stop the tasks")
		}
		if model.IsJob(volumes.Service(tx.Snapshot(), record).GetSpec()) && len(volumes.Wanted(tx.Snapshot(), record)) > 0 {
			return model.Errorf(model.Precondition, "the job %s writes to the volumes, and is not stopped for a backup", record.GetService())
		}
		hold := &skepv1.VolumeHold{Text: volumespec.BackupHold + volumes.SlotName(of), Backup: volumes.SlotOf(of)}
		if err := volumes.Hold(tx, random, record, hold); err != nil {
			return err
		}
	}
	return nil
}

// Resume ends the holds of a slot's backup, if there are any.
func Resume(tx *store.Tx, random io.Reader, of volumes.Slot) error {
	for _, hold := range volumes.BackupHolds(tx.Snapshot()) {
		if strings.EqualFold(volumes.SlotName(hold.Of), volumes.SlotName(of)) {
			if err := volumes.Unhold(tx, random, hold.Slot); err != nil {
				return err
			}
		}
	}
	return nil
}
