package client

import (
	"context"
	"io"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListBackupTargets returns the targets of the backups of volumes.
func (c *Client) ListBackupTargets(ctx context.Context) (*skepv1.ListBackupTargetsResponse, error) {
	return call[skepv1.ListBackupTargetsResponse](ctx, c, get("/volumes/targets", nil))
}

// AddBackupTarget checks a target from the nodes, and stores it.
func (c *Client) AddBackupTarget(ctx context.Context, req *skepv1.AddBackupTargetRequest) (*skepv1.AddBackupTargetResponse, error) {
	return call[skepv1.AddBackupTargetResponse](ctx, c, post("/volumes/targets", nil, req))
}

// MoveBackupTarget gives a target another location and recovery key. Its backups are not copied.
func (c *Client) MoveBackupTarget(ctx context.Context, req *skepv1.AddBackupTargetRequest) (*skepv1.AddBackupTargetResponse, error) {
	return call[skepv1.AddBackupTargetResponse](ctx, c, post("/volumes/targets/move", nil, req))
}

// RemoveBackupTarget removes a target that no service uses. Its backups stay.
func (c *Client) RemoveBackupTarget(ctx context.Context, name string) (*skepv1.BackupTarget, error) {
	return call[skepv1.BackupTarget](ctx, c, del("/volumes/targets/"+url.PathEscape(name), nil))
}

// ListBackupStatus returns the last backups and restore tests of each slot.
func (c *Client) ListBackupStatus(ctx context.Context) (*skepv1.ListBackupStatusResponse, error) {
	return call[skepv1.ListBackupStatusResponse](ctx, c, get("/volumes/backup", nil))
}

// RequestBackup asks for a backup or a restore test, and returns the status with that request counted.
func (c *Client) RequestBackup(ctx context.Context, req *skepv1.RequestBackupRequest) (*skepv1.BackupStatus, error) {
	return call[skepv1.BackupStatus](ctx, c, post("/volumes/backup", nil, req))
}

// CancelBackup ends the backup or restore test of a volume that is in progress or was requested.
func (c *Client) CancelBackup(ctx context.Context, req *skepv1.CancelBackupRequest) (*skepv1.CancelBackupResponse, error) {
	return call[skepv1.CancelBackupResponse](ctx, c, post("/volumes/backup/cancel", nil, req))
}

// ListVolumeBackups returns the backups of the slot and the target that a selector names.
func (c *Client) ListVolumeBackups(ctx context.Context, of *skepv1.BackupSelector) (*skepv1.ListVolumeBackupsResponse, error) {
	query := params(map[string]any{"name": of.GetName(), "target": of.GetTarget()})
	return call[skepv1.ListVolumeBackupsResponse](ctx, c, get("/volumes/backups", query))
}

// RestoreVolume starts to restore a backup.
func (c *Client) RestoreVolume(ctx context.Context, req *skepv1.RestoreVolumeRequest) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/restore", nil, req))
}

// ReadDump returns the dump that a backup holds. One that is cut short ends with an error. The caller closes it.
func (c *Client) ReadDump(ctx context.Context, of *skepv1.BackupSelector) (io.ReadCloser, error) {
	return c.open(ctx, post("/volumes/dump", nil, of))
}
