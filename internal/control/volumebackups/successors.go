package volumebackups

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// markTimeout bounds the work on the repository of one predecessor.
const markTimeout = time.Minute

// markPredecessors records in the repositories of a slot's predecessors that it has newer backups. The leader does that,
// because the slot's node must not get their passwords. After a failure, the next backup tries again.
func (c *Controller) markPredecessors(ctx context.Context, record *skepv1.SlotVolumes) {
	for _, former := range backups.Predecessors(c.cfg.State.View(), record) {
		if err := c.markSuperseded(ctx, former, volumes.SlotName(record)); err != nil {
			c.cfg.Log.Warn("backups not marked as superseded", slog.String("slot", volumes.SlotName(former.GetSlot())), slog.Any("error", err))
		}
	}
}

func (c *Controller) markSuperseded(ctx context.Context, former *skepv1.BackupStatus, successor string) error {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	target, err := backups.Target(c.cfg.State.View(), former.GetTarget())
	if err != nil {
		return err
	}
	tags := []string{backups.SuccessorTag + "=" + successor, backups.SupersedesTag + "=" + former.GetGood().GetSnapshot()}
	return c.withRepository(ctx, target, backups.SeriesOf(former).Path(), func(repo *restic.Repository) error {
		all, err := repo.Snapshots(ctx)
		marked := slices.ContainsFunc(all, func(s backups.Snapshot) bool {
			return slices.Contains(s.Tags, tags[0]) && slices.Contains(s.Tags, tags[1])
		})
		if err != nil || marked {
			return err
		}
		_, err = repo.Backup(ctx, restic.Source{Stream: strings.NewReader(successor + "\n"), Name: backups.SuccessorTag}, tags)
		return err
	})
}
