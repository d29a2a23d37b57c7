package volumebackups

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// check records whether a slot's repository still holds its last good backup.
func (c *Controller) check(ctx context.Context, slot backups.Slot) error {
	list, err := c.listOnHolder(ctx, slot)
	if ctx.Err() != nil || volumecall.Transient(err) {
		return cmp.Or(err, ctx.Err())
	}
	return c.recordCheck(ctx, slot.Status, list, err)
}

// checkWithout is check for the moment after a backup, whose snapshot must not hide the loss of the earlier ones.
func (c *Controller) checkWithout(ctx context.Context, slot backups.Slot, snapshot string) error {
	list, err := c.listOnHolder(ctx, slot)
	if err != nil {
		list = nil // the node has just found the backup missing
	}
	list = slices.DeleteFunc(list, func(b *skepv1.VolumeBackup) bool { return b.GetSnapshot() == snapshot })
	return c.recordCheck(ctx, slot.Status, list, nil)
}

// listOnHolder has the node with a slot's data list its backups.
func (c *Controller) listOnHolder(ctx context.Context, slot backups.Slot) ([]*skepv1.VolumeBackup, error) {
	s := c.cfg.State.View()
	repo, err := repository(s, slot.Target, slot.Series().Path())
	if err != nil {
		return nil, err
	}
	holder := s.Node(slot.Record.GetCurrent().GetNodeId())
	reply, err := c.ask(ctx, holder, &skepv1.VolumeCall{Action: skepv1.VolumeCall_LIST, Repository: repo})
	if err != nil {
		return nil, err
	}
	backups.Annotate(reply.GetBackups(), backups.OwnerOf(s), slot.Status)
	return reply.GetBackups(), c.noteWrites(ctx, slot.Target, backups.Writes(reply.GetBackups())...)
}

// recordCheck stores what a repository lists, or why it could not be read. began is the slot's status before that.
func (c *Controller) recordCheck(ctx context.Context, began *skepv1.BackupStatus, list []*skepv1.VolumeBackup, failure error) error {
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		result := &skepv1.BackupResult{EndedAt: timestamppb.New(c.cfg.Clock())}
		if failure != nil {
			result.Error = failure.Error()
		}
		return c.edit(tx, backups.SeriesOf(began), func(status *skepv1.BackupStatus) {
			if sameLocation(status, began) {
				backups.Checked(status, began, list, result)
			}
		})
	})
	return err
}
