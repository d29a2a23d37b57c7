package volumebackups

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/restores"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListVolumeBackups implements skepv1.VolumeBackupsServer.
func (c *Controller) ListVolumeBackups(ctx context.Context, req *skepv1.BackupSelector) (*skepv1.ListVolumeBackupsResponse, error) {
	l, err := c.list(ctx, req, "")
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return l.ListVolumeBackupsResponse, nil
}

// RestoreVolume implements skepv1.VolumeBackupsServer.
func (c *Controller) RestoreVolume(ctx context.Context, req *skepv1.RestoreVolumeRequest) (*skepv1.VolumeTransfer, error) {
	l, err := c.list(ctx, req.GetBackup(), req.GetNode())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	b, primary, err := c.choose(ctx, l, req.GetBackup())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	warnings, err := restores.Check(l.state, l.ListVolumeBackupsResponse, b, req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	t, err := l.restoration(req, b, primary)
	if err == nil {
		t, err = c.cfg.Mover.Start(ctx, l.state, t, req.GetNode(), req.GetDryRun())
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	t.Warnings = warnings
	t.SinceBackup = restores.Since(l.state, t)
	return t, nil
}

// restoration returns the transfer for a request.
func (l *listing) restoration(
	req *skepv1.RestoreVolumeRequest, b *skepv1.VolumeBackup, primary bool,
) (_ *skepv1.VolumeTransfer, err error) {
	names, slot := b.GetVolumes(), volumes.SlotName(l.GetSlot())
	if backups.IsDump(b) {
		return nil, model.Errorf(model.Precondition, "backup %.8s of %s is a dump, which the application must load: "+
			"`skep volume dump %[2]s` prints it", b.GetSnapshot(), slot)
	}
	if name := req.GetBackup().GetName(); !slices.Contains(names, name) && !strings.EqualFold(name, l.GetSlot().GetService()) &&
		volumes.Has(transfers.Record(l.state, l.GetSlot()).GetCurrent(), name) {
		return nil, model.Errorf(model.NotFound, "backup %.8s of %s does not have volume %s: choose another from `skep volume backups %[2]s`",
			b.GetSnapshot(), slot, name)
	}
	t := &skepv1.VolumeTransfer{Kind: skepv1.VolumeTransfer_RESTORE}
	if primary && req.GetAs() == "" && volumes.Surplus(l.state, l.GetSlot()) {
		return nil, model.Errorf(model.Precondition, "service %s has no replica in slot %d: remove the service, restore %s, and deploy it again",
			l.GetSlot().GetService(), l.GetSlot().GetSlot(), slot)
	}
	if req.GetAs() == "" {
		if t, err = transfers.New(l.state, skepv1.VolumeTransfer_RESTORE, l.GetSlot()); err != nil {
			return nil, err
		}
		if names, err = backups.Restorable(l.state, l.GetSlot(), b, req.GetBackup().GetName()); err != nil {
			return nil, err
		}
	} else if slices.Contains(names, req.GetBackup().GetName()) {
		names = []string{req.GetBackup().GetName()}
	} else if len(names) != 1 {
		return nil, model.Errorf(model.Invalid, "the backup has the volumes %s: name the one to restore as %s",
			strings.Join(names, ", "), req.GetAs())
	}
	for _, name := range names {
		v := &skepv1.TransferredVolume{Name: cmp.Or(req.GetAs(), name), BackupName: name}
		if err := cmp.Or(volumes.CheckName(v.GetName()), volumes.CheckName(name), l.inScope("volume", v.GetName())); err != nil {
			return nil, err
		}
		t.Volumes = append(t.Volumes, v)
	}
	t.Bytes = b.GetBytes()
	t.Backup = &skepv1.BackupLocator{Target: l.GetTarget(), Slot: l.GetSlot(), Snapshot: b.GetSnapshot(), Time: b.GetTime(), Primary: primary}
	holder := l.state.Node(transfers.Record(l.state, l.GetSlot()).GetCurrent().GetNodeId())
	if holder != nil && transfers.CheckNode(holder) == nil {
		t.ToNodeId, t.To = holder.GetId(), model.NodeName(holder)
	}
	return t, nil
}

// ReadDump implements skepv1.VolumeBackupsServer.
func (c *Controller) ReadDump(req *skepv1.BackupSelector, stream skepv1.VolumeBackups_ReadDumpServer) error {
	return wire.ToStatus(c.readDump(stream.Context(), req, func(data []byte) error { return stream.Send(&skepv1.DumpPart{Data: data}) }))
}

func (c *Controller) readDump(ctx context.Context, selector *skepv1.BackupSelector, send func([]byte) error) error {
	l, err := c.list(ctx, selector, "")
	if err != nil {
		return err
	}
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
