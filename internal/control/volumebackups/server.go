package volumebackups

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListVolumeBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) ListVolumeBackups(ctx context.Context, req *skepv1.BackupSelector) (*skepv1.ListVolumeBackupsResponse, error) {
	list, err := c.list(ctx, req, "")
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	first := list[max(0, slices.IndexFunc(list, func(l *listing) bool { return len(l.GetBackups()) > 0 }))]
	return first.with(list), nil
}

// RestoreVolume implements skepv1.VolumeBackupsServer.
func (c *Controller) RestoreVolume(ctx context.Context, req *skepv1.RestoreVolumeRequest) (*skepv1.VolumeTransfer, error) {
	t, err := c.restoreVolume(ctx, req)
	return t, wire.ToStatus(err)
}

func (c *Controller) restoreVolume(ctx context.Context, req *skepv1.RestoreVolumeRequest) (*skepv1.VolumeTransfer, error) {
	if err := checkRequest(req); err != nil {
		return nil, err
	}
	list, err := c.list(ctx, req.GetBackup(), req.GetNode())
	if err != nil {
		return nil, err
	}
	l := pick(list, req.GetBackup(), func(b *skepv1.VolumeBackup) bool {
		wanted, isStored := list[0].subject.Wanted(), func(place string) bool { return backups.Contains(b, place) }
		return !backups.IsDump(b) && (len(wanted) == 0 || slices.ContainsFunc(wanted, isStored))
	})
	b, primary, err := c.choose(ctx, l, req.GetBackup())
	if err != nil {
		return nil, err
	}
	r := &restoration{listing: l, c: c, req: req, backup: b, locator: l.locate(b), listings: list}
	r.locator.Primary = primary
	r.warnings, err = restores.Check(l.state, l.with(list), b, req)
	if err != nil {
		return nil, err
	}
	t, err := r.transfer(ctx)
	if err == nil {
		t, err = c.cfg.Mover.Start(ctx, l.state, t, req.GetNode(), req.GetDryRun())
	}
	if err != nil {
		return nil, err
	}
	t.Warnings = slices.Compact(append(r.warnings, t.GetWarnings()...))
	t.SinceBackup = restores.Since(l.state, t)
	return t, nil
}

// ReadDump implements skepv1.VolumeBackupsServer.
func (c *Controller) ReadDump(req *skepv1.BackupSelector, stream skepv1.VolumeBackups_ReadDumpServer) error {
	return wire.ToStatus(c.readDump(stream.Context(), req, func(data []byte) error { return stream.Send(&skepv1.DumpPart{Data: data}) }))
}

func (c *Controller) readDump(ctx context.Context, selector *skepv1.BackupSelector, send func([]byte) error) error {
	list, err := c.list(ctx, selector, "")
	if err != nil {
		return err
	}
	l := pick(list, selector, backups.IsDump)
	all := len(l.GetBackups())
	l.Backups = slices.DeleteFunc(l.Backups, func(b *skepv1.VolumeBackup) bool { return !backups.IsDump(b) })
	if all > 0 && len(l.GetBackups()) == 0 {
		return model.Errorf(model.NotFound, "the backups of %s hold volumes, not dumps: use `skep volume restore`", volumes.SlotName(l.GetSlot()))
	}
	b, _, err := c.choose(ctx, l, selector)
	if err == nil { // a stream has no place for the warnings
		_, err = restores.Check(l.state, l.ListVolumeBackupsResponse, b, &skepv1.RestoreVolumeRequest{Backup: selector})
	}
	if err != nil {
		return err
	}
	call := &skepv1.VolumeCall{Action: skepv1.VolumeCall_DUMP, Repository: l.repo, Snapshot: b.GetSnapshot()}
	conn, err := c.cfg.Dial.Open(ctx, l.reader.GetId(), call)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // only read from
	for {
		reply := new(skepv1.VolumeReply)
		if err := conn.Receive(reply); err != nil || len(reply.GetData()) == 0 {
			return err
		}
		if err := send(reply.GetData()); err != nil {
			return err
		}
	}
}
