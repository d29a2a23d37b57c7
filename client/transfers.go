package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListNodeVolumes asks every node for its named volumes, their sizes and their users.
func (c *Client) ListNodeVolumes(ctx context.Context) (*skepv1.ListNodeVolumesResponse, error) {
	return call[skepv1.ListNodeVolumesResponse](ctx, c, get("/volumes/nodes", nil))
}

// ListTransfers returns the moves, restores and reverts of volumes that are in progress or ended recently.
func (c *Client) ListTransfers(ctx context.Context) (*skepv1.ListTransfersResponse, error) {
	return call[skepv1.ListTransfersResponse](ctx, c, get("/volumes/transfers", nil))
}

// MoveVolume starts to move a volume to another node.
func (c *Client) MoveVolume(ctx context.Context, req *skepv1.MoveVolumeRequest) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/move", nil, req))
}

// RevertVolume starts to return to the copy that the last move or restore of a volume replaced.
func (c *Client) RevertVolume(ctx context.Context, req *skepv1.VolumeSelector) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/revert", nil, req))
}

// FailOverVolume starts to replace the volumes of a lost node with their standby copy.
func (c *Client) FailOverVolume(ctx context.Context, req *skepv1.FailOverVolumeRequest) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/failover", nil, req))
}

// RecoverStandby starts to replace volumes with a standby copy that was kept as the last one of their earlier data.
func (c *Client) RecoverStandby(ctx context.Context, req *skepv1.KeptStandbySelector) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/standby/recover", nil, req))
}

// RemoveStandby deletes a standby copy that was kept.
func (c *Client) RemoveStandby(ctx context.Context, req *skepv1.KeptStandbySelector) (*skepv1.RemoveVolumeResponse, error) {
	return call[skepv1.RemoveVolumeResponse](ctx, c, post("/volumes/standby/remove", nil, req))
}

// CancelTransfer cancels the move, restore or revert of a volume.
func (c *Client) CancelTransfer(ctx context.Context, req *skepv1.VolumeSelector) (*skepv1.VolumeTransfer, error) {
	return call[skepv1.VolumeTransfer](ctx, c, post("/volumes/cancel", nil, req))
}

// RemoveVolume deletes a local volume on all nodes. Its backups are kept.
func (c *Client) RemoveVolume(ctx context.Context, req *skepv1.RemoveVolumeRequest) (*skepv1.RemoveVolumeResponse, error) {
	return call[skepv1.RemoveVolumeResponse](ctx, c, post("/volumes/remove", nil, req))
}
