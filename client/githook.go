package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// SetGitHook replaces the webhook of a stack that follows a git branch, or removes it for an empty digest.
func (c *Client) SetGitHook(ctx context.Context, req *skepv1.SetGitHookRequest) (*skepv1.SetGitHookResponse, error) {
	return call[skepv1.SetGitHookResponse](ctx, c, post("/git/"+url.PathEscape(req.GetStack())+"/hook", nil, req))
}
