package volumebackups

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// MoveBackupTarget implements skepv1.VolumeBackupsServer. The target keeps its name, so no label has to change, and
// there is no moment at which the state has the new key and is still backed up with the old one.
func (c *Controller) MoveBackupTarget(ctx context.Context, req *skepv1.AddBackupTargetRequest) (*skepv1.AddBackupTargetResponse, error) {
	s, err := c.cfg.Mover.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.AddBackupTargetResponse)
	target, err := moved(s, req.GetTarget())
	if err == nil {
		resp.Warnings, err = c.probe(ctx, s, target)
	}
	if err == nil {
		err = c.users.Update(ctx, func(tx *store.Tx) error {
			target, err := moved(tx.Snapshot(), req.GetTarget())
			if err != nil {
				return err
			}
			return cmp.Or(c.forgetBackups(tx, target), backups.PutTarget(tx, c.cfg.Random, target))
		})
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// moved returns the stored target with the name of another one, as it is at the location of that.
func moved(s *store.Snapshot, to *skepv1.BackupTarget) (*skepv1.BackupTarget, error) {
	if err := backups.CheckName(to.GetName()); err != nil {
		return nil, model.Errorf(model.Invalid, "%w", err)
	}
	old, err := backups.Target(s, to.GetName())
	if err != nil {
		return nil, err
	}
	to = model.Clone(to)
	to.Swarm, to.All = old.GetSwarm(), old.GetAll()
	if location, _ := backups.ParseLocation(to.GetLocation()); backups.BackendOf(location) == backups.BackendOf(old.GetLocation()) {
		to.Secret = cmp.Or(to.GetSecret(), old.GetSecret())
	}
	target, err := normalTarget(to)
	if err != nil {
		return nil, err
	}
	switch {
	case target.GetLocation() == old.GetLocation():
		return nil, model.Errorf(model.Exists, "backup target %s is at that location already: a new key needs another one", old.GetName())
	case target.GetRecoveryKey() == old.GetRecoveryKey():
		return nil, model.Errorf(model.Exists, "backup target %s has that recovery key already: write a new one to another file with -o",
			old.GetName())
	case isRestoring(s, old.GetName()) || recoveries.Get(s) != nil:
		return nil, model.Errorf(model.Precondition, "backup target %s is needed for a restore or a recovery: "+
			"wait until `skep status` shows none", old.GetName())
	}
	for _, slot := range slotsOf(s) {
		isLost := !model.NodeReady(s.Node(slot.NodeID()))
		if isLost && slot.Status.GetTarget() == old.GetName() && slot.Status.GetGood() != nil {
			return nil, model.Errorf(model.Precondition, "backup target %s has the backups of %s, whose node is not available: "+
				"first start that node, or restore the data as `skep status` advises", old.GetName(), slot.Name())
		}
	}
	return target, nil
}

// isRestoring reports whether a restore from the target with a name is in progress.
func isRestoring(s *store.Snapshot, target string) bool {
	return slices.ContainsFunc(transfers.List(s), func(t *skepv1.VolumeTransfer) bool {
		return !transfers.Ended(t) && t.GetBackup().GetTarget() == target
	})
}

// forgetBackups resets the statuses of a target's backups, which its new location does not have.
func (c *Controller) forgetBackups(tx *store.Tx, target *skepv1.BackupTarget) error {
	slots := slotsOf(tx.Snapshot())
	current := bySeries(slots)
	for _, status := range backups.List(tx.Snapshot()) {
		var err error
		switch _, isBackedUp := current[backups.SeriesOf(status)]; {
		case status.GetTarget() != target.GetName():
		case isBackedUp || hasSchedule(tx.Snapshot(), slots, status):
			err = backups.Put(tx, c.cfg.Random, &skepv1.BackupStatus{
				Slot: status.GetSlot(), All: status.GetAll(), Target: status.GetTarget(), Schedule: status.GetSchedule(),
				Since: timestamppb.New(c.cfg.Clock()),
			})
		default:
			err = backups.Remove(tx, backups.SeriesOf(status))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sameLocation reports whether a status is still about the backups that it was about when a job began.
func sameLocation(status, began *skepv1.BackupStatus) bool {
	return status.GetTarget() == began.GetTarget() && status.GetSince().AsTime().Equal(began.GetSince().AsTime())
}
