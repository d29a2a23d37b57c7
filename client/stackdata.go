package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// GetStackData lists where a stack keeps data. It fails with status 404 if no stack has the name.
func (c *Client) GetStackData(ctx context.Context, stack string) (*skepv1.StackData, error) {
	return call[skepv1.StackData](ctx, c, get("/volumes/stack", params(map[string]any{"name": stack})))
}

// RequestStackBackup asks for a backup of all data of a stack.
func (c *Client) RequestStackBackup(ctx context.Context, req *skepv1.RequestStackBackupRequest) (*skepv1.RequestAllBackupsResponse, error) {
	return call[skepv1.RequestAllBackupsResponse](ctx, c, post("/volumes/stack/backup", nil, req))
}

// RestoreStack starts to restore all data of a stack.
func (c *Client) RestoreStack(ctx context.Context, req *skepv1.RestoreStackRequest) (*skepv1.StackTransfer, error) {
	return call[skepv1.StackTransfer](ctx, c, post("/volumes/stack/restore", nil, req))
}

// MoveStack starts to move all volumes of a stack to a node.
func (c *Client) MoveStack(ctx context.Context, req *skepv1.MoveStackRequest) (*skepv1.StackTransfer, error) {
	return call[skepv1.StackTransfer](ctx, c, post("/volumes/stack/move", nil, req))
}

// RevertStack starts to return to the copies that the last move or restore of a stack replaced.
func (c *Client) RevertStack(ctx context.Context, req *skepv1.RevertStackRequest) (*skepv1.StackTransfer, error) {
	return call[skepv1.StackTransfer](ctx, c, post("/volumes/stack/revert", nil, req))
}
