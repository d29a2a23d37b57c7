package volumebackups

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// DeleteBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) DeleteBackups(ctx context.Context, req *skepv1.DeleteBackupsRequest) (*skepv1.ListBackupStatusResponse, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	inventory := backups.Take(s)
	list := slices.DeleteFunc(backups.List(s), func(status *skepv1.BackupStatus) bool {
		return !strings.EqualFold(status.GetSlot().GetService(), req.GetService()) || status.GetGood() == nil ||
			inventory.Continues(backups.SeriesOf(status)) || hasSchedule(s, inventory.Slots(), status)
	})
	switch {
	case len(list) == 0 && s.IDByName(model.Services, req.GetService()) != "":
		err = model.Errorf(model.Precondition, "service %s exists and is backed up, so its backups stay: delete its older ones with "+
			"`skep backup prune %[1]s --keep 1d`", req.GetService())
	case len(list) == 0:
		err = model.Errorf(model.NotFound, "the swarm knows no backups of a service named %s", req.GetService())
	default:
		err = inventory.CheckUnneeded(list)
	}
	for i := 0; err == nil && !req.GetDryRun() && i < len(list); i++ {
		err = c.deleteSeries(ctx, s, list[i])
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.ListBackupStatusResponse{Slots: list}, nil
}

// deleteSeries deletes the snapshots that this swarm has made in a repository, and then forgets that.
func (c *Controller) deleteSeries(ctx context.Context, s *store.Snapshot, status *skepv1.BackupStatus) error {
	target, err := backups.Target(s, status.GetTarget())
	if err != nil {
		return err
	}
	series := backups.SeriesOf(status)
	err = c.withRepository(ctx, target, series.Path(), func(repo *restic.Repository) error {
		all, err := repo.Prepare(ctx)
		if err != nil {
			return err
		}
		var ids []string
		for _, snapshot := range all {
			if backups.OwnerOf(s).Owns(snapshot.Value(backups.SwarmTag), snapshot.Time) {
				ids = append(ids, snapshot.ID)
			}
		}
		return repo.Free(ctx, ids)
	})
	if err != nil {
		return model.Wrap(model.Precondition, err, "delete the backups in "+series.Path())
	}
	return c.users.Update(ctx, func(tx *store.Tx) error { return backups.Remove(tx, series) })
}
