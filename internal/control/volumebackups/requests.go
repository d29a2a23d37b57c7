package volumebackups

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file serves the requests of users for backups and restore tests.

// RequestBackup implements skepv1.VolumeBackupsServer.
func (c *Controller) RequestBackup(ctx context.Context, req *skepv1.RequestBackupRequest) (*skepv1.BackupStatus, error) {
	if _, err := c.cfg.Mover.Read(ctx); err != nil {
		return nil, wire.ToStatus(err)
	}
	var status *skepv1.BackupStatus
	err := c.users.Update(ctx, func(tx *store.Tx) error {
		slot, err := backups.Take(tx.Snapshot()).Find(req.GetName())
		if err == nil {
			err = cmp.Or(checkRequester(ctx, tx.Snapshot(), slot), slot.CheckReady(tx.Snapshot()))
		}
		if err != nil {
			return err
		}
		status = slot.Enrolled(c.cfg.Clock())
		switch {
		case !req.GetTest():
			status.BackupsRequested++
			status.AcceptSize = status.GetAcceptSize() || req.GetAcceptSize()
		case status.GetGood() == nil:
			return model.Errorf(model.Precondition, "%s has no backup to test yet: make one with `skep volume backup %[1]s`", slot.Name())
		default:
			status.TestsRequested++
		}
		return backups.Put(tx, c.cfg.Random, status)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return status, nil
}

// RequestAllBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) RequestAllBackups(ctx context.Context, _ *skepv1.RequestAllBackupsRequest) (*skepv1.RequestAllBackupsResponse, error) {
	if _, err := c.cfg.Mover.Read(ctx); err != nil {
		return nil, wire.ToStatus(err)
	}
	var resp *skepv1.RequestAllBackupsResponse
	err := c.users.Update(ctx, func(tx *store.Tx) error {
		resp = new(skepv1.RequestAllBackupsResponse)
		for _, slot := range backups.Take(tx.Snapshot()).Slots() {
			switch err := slot.CheckUnhindered(tx.Snapshot()); {
			case slot.Surplus:
			case err != nil:
				resp.Errors = append(resp.Errors, err.Error())
			default:
				status := slot.Enrolled(c.cfg.Clock())
				status.BackupsRequested++
				resp.Requested = append(resp.Requested, status)
				if err := backups.Put(tx, c.cfg.Random, status); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// CancelBackup implements skepv1.VolumeBackupsServer. The leader ends a job when its attempt has a result.
func (c *Controller) CancelBackup(ctx context.Context, req *skepv1.CancelBackupRequest) (*skepv1.CancelBackupResponse, error) {
	var resp *skepv1.CancelBackupResponse
	err := c.users.Update(ctx, func(tx *store.Tx) error {
		slot, err := backups.Take(tx.Snapshot()).Find(req.GetName())
		if model.KindOf(err) == model.Precondition {
			return model.Errorf(model.NotFound, "no backup or restore test of %s is in progress", req.GetName())
		} else if err != nil {
			return err
		}
		status := slot.Status
		if other := (backups.Series{Service: slot.Record.GetService(), Slot: slot.Record.GetSlot(), All: true}); !busy(status) {
			status = other.Status(tx.Snapshot()) // messages name both series of a slot alike
		}
		work := backups.Cancel(status, model.CallerName(cmp.Or(wire.PrincipalOf(ctx).GetWho(), "a user")), c.cfg.Clock())
		if work == backups.Nothing {
			return model.Errorf(model.NotFound, "no backup or restore test of %s is in progress", volumes.SlotName(slot.Record))
		}
		resp = &skepv1.CancelBackupResponse{Slot: volumes.SlotOf(slot.Record), Test: work == backups.Test}
		return backups.Put(tx, c.cfg.Random, status)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// ListBackupStatus implements skepv1.VolumeBackupsServer.
func (c *Controller) ListBackupStatus(ctx context.Context, _ *skepv1.ListBackupStatusRequest) (*skepv1.ListBackupStatusResponse, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list := backups.List(s)
	if slices.ContainsFunc(list, busy) {
		slots, running := bySeries(slotsOf(s)), backups.InProgress(s)
		for _, status := range list {
			if slot, isBackedUp := slots[backups.SeriesOf(status)]; isBackedUp {
				status.Waiting, _ = slot.Waiting(s, running, c.cfg.Clock())
			}
		}
	}
	return &skepv1.ListBackupStatusResponse{Slots: list}, nil
}

// busy reports whether a backup or test runs, or a user has asked for one.
func busy(status *skepv1.BackupStatus) bool {
	work, _ := backups.Outstanding(status)
	return work != backups.Nothing
}
