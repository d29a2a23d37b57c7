package volumebackups

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file notices another generation of the swarm on a target, and lets a user put this one first.

// noteWrites records the second writer among the writes that a repository of a target has shown.
func (c *Controller) noteWrites(ctx context.Context, target *skepv1.BackupTarget, writes ...*skepv1.BackupWriter) error {
	if backups.OwnerOf(c.cfg.State.View()).SecondWriter(writes...) == nil {
		return nil
	}
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		now, _ := backups.Target(tx.Snapshot(), target.GetName()) // it may have been removed or moved
		last := backups.OwnerOf(tx.Snapshot()).SecondWriter(append(writes, now.GetSecondWriter())...)
		if now.GetLocation() != target.GetLocation() || proto.Equal(last, now.GetSecondWriter()) {
			return nil
		}
		now.SecondWriter = &skepv1.BackupWriter{Swarm: backups.Shorten(last.GetSwarm()), Time: last.GetTime()}
		return backups.PutTarget(tx, c.cfg.Random, now)
	})
	return err
}

// ClaimBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) ClaimBackups(ctx context.Context, _ *skepv1.ClaimBackupsRequest) (*skepv1.Generation, error) {
	var generation *skepv1.Generation
	err := c.users.Update(ctx, func(tx *store.Tx) (err error) {
		if _, err := backups.Target(tx.Snapshot(), ""); len(backups.Targets(tx.Snapshot())) == 0 {
			return err
		}
		for _, status := range backups.List(tx.Snapshot()) {
			if status.GetRunningSince() != nil { // it would end up in the generation that has been replaced
				return model.Errorf(model.Precondition, "a backup of %s is in progress: wait for it, or run `skep volume cancel %[1]s`",
					volumes.SlotName(status.GetSlot()))
			}
		}
		generation, err = backups.BeginGeneration(tx, c.cfg.Random, c.cfg.Clock())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return generation, nil
}
