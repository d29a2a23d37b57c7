package client

import (
	"context"
	"io"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// BackupOptions configures a backup.
type BackupOptions struct {
	// Recipients are the age public keys to encrypt the backup to. At least one is required.
	Recipients []string
	// Stale backs up the manager's local copy of the state, which works without a quorum.
	Stale bool
}

// Backup returns the state of the swarm, encrypted. The caller closes the stream.
func (c *Client) Backup(ctx context.Context, o BackupOptions) (io.ReadCloser, error) {
	return c.open(ctx, post("/backup", params(map[string]any{"recipient": o.Recipients, "stale": o.Stale}), nil))
}

// StoredBackup is a backup that a manager has written.
type StoredBackup struct {
	// File is its path on the manager; empty if the manager has no backup key, and has written none.
	File string `json:"file"`
}

// StoreBackup has the manager write an extra backup beside its daily ones.
func (c *Client) StoreBackup(ctx context.Context) (*StoredBackup, error) {
	return call[StoredBackup](ctx, c, post("/backup/local", nil, nil))
}

// RequestSwarmBackup asks for an extra backup on each target that stores the daily ones. It returns these targets, with
// the request counted; ListBackupTargets later has the results.
func (c *Client) RequestSwarmBackup(ctx context.Context) (*skepv1.ListBackupTargetsResponse, error) {
	return call[skepv1.ListBackupTargetsResponse](ctx, c, post("/backup/targets", nil, new(skepv1.RequestSwarmBackupRequest)))
}

// RequestAllBackups asks for a backup of every volume and directory that is covered. ListBackupStatus later has the
// results.
func (c *Client) RequestAllBackups(ctx context.Context) (*skepv1.RequestAllBackupsResponse, error) {
	return call[skepv1.RequestAllBackupsResponse](ctx, c, post("/backup/all", nil, new(skepv1.RequestAllBackupsRequest)))
}

// ListPlaces lists where services keep data, and whether backups have it. With measure, the nodes add the sizes.
func (c *Client) ListPlaces(ctx context.Context, measure bool) (*skepv1.PlaceList, error) {
	return call[skepv1.PlaceList](ctx, c, get("/volumes/places", params(map[string]any{"measure": measure})))
}

// DismissPlaces ends the report of the volumes and directories that have no backup now, and returns them.
func (c *Client) DismissPlaces(ctx context.Context) (*skepv1.PlaceList, error) {
	return call[skepv1.PlaceList](ctx, c, post("/backup/dismiss", nil, new(skepv1.DismissPlacesRequest)))
}

// DeleteBackups deletes the backups of a service that was removed, and returns their last status.
func (c *Client) DeleteBackups(ctx context.Context, req *skepv1.DeleteBackupsRequest) (*skepv1.ListBackupStatusResponse, error) {
	return call[skepv1.ListBackupStatusResponse](ctx, c, post("/backup/delete", nil, req))
}

// PruneBackups deletes expired backups without making a new one first.
func (c *Client) PruneBackups(ctx context.Context, req *skepv1.PruneBackupsRequest) (*skepv1.PruneBackupsResponse, error) {
	return call[skepv1.PruneBackupsResponse](ctx, c, post("/backup/prune", nil, req))
}

// ClaimBackups begins a new generation of the swarm, which makes it the one that a recovery chooses.
func (c *Client) ClaimBackups(ctx context.Context) (*skepv1.Generation, error) {
	return call[skepv1.Generation](ctx, c, post("/backup/claim", nil, new(skepv1.ClaimBackupsRequest)))
}

// RestoreOptions configures a restore. The addresses, empty ones included, mean the same as in swarm init.
type RestoreOptions struct {
	ListenAddr, AdvertiseAddr, DataPathAddr string
	// Alone removes the workers as well: the new swarm begins without other nodes.
	Alone bool
}

// Restored is the result of a restore.
type Restored struct {
	NodeID    string    `json:"node_id"`
	ClusterID string    `json:"cluster_id"`
	CreatedAt time.Time `json:"created_at"`
	// RemovedManagers counts the managers of the backup that are not in the restored swarm.
	RemovedManagers int `json:"removed_managers"`
	RemovedWorkers  int `json:"removed_workers"`
	OrphanedTasks   int `json:"orphaned_tasks"`
	// Locked reports whether autolock is enabled.
	Locked bool `json:"locked"`
	// Warnings name the data and the labels of the nodes that were removed.
	Warnings []string `json:"warnings,omitempty"`
}

// Restore makes the daemon, which must be in no swarm, the only manager of the swarm in a decrypted backup.
func (c *Client) Restore(ctx context.Context, backup io.Reader, o RestoreOptions) (*Restored, error) {
	query := params(map[string]any{"listen": o.ListenAddr, "advertise": o.AdvertiseAddr, "datapath": o.DataPathAddr, "alone": o.Alone})
	return call[Restored](ctx, c, post("/restore", query, backup))
}

// Recover reads a backup target and, unless that is a dry run, makes the daemon the only manager of the swarm that it
// has. Call ContinueRecovery then.
func (c *Client) Recover(ctx context.Context, req *skepv1.RecoverRequest) (*skepv1.RecoveryPlan, error) {
	return call[skepv1.RecoveryPlan](ctx, c, post("/recovery", nil, req))
}

// ContinueRecovery does the next step of a recovery. Repeat it while its report has activities.
func (c *Client) ContinueRecovery(ctx context.Context, req *skepv1.ContinueRecoveryRequest) (*skepv1.RecoveryReport, error) {
	return call[skepv1.RecoveryReport](ctx, c, post("/recovery/continue", nil, req))
}

// SkipRestore lets services start without data that a recovery has not restored.
func (c *Client) SkipRestore(ctx context.Context, req *skepv1.SkipRestoreRequest) (*skepv1.SkipRestoreResponse, error) {
	return call[skepv1.SkipRestoreResponse](ctx, c, post("/recovery/skip", nil, req))
}
