package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// DismissFormerManager ends the note about the credentials that a removed manager knew.
func (c *Client) DismissFormerManager(
	ctx context.Context, req *skepv1.DismissFormerManagerRequest,
) (*skepv1.DismissFormerManagerResponse, error) {
	return call[skepv1.DismissFormerManagerResponse](ctx, c, post("/former-managers/dismiss", nil, req))
}
