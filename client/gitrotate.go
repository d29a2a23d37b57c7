package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// RotateGit replaces the token or the deploy key of a stack that follows a git branch, and keeps all its settings.
func (c *Client) RotateGit(ctx context.Context, req *skepv1.RotateGitRequest) (*skepv1.GitInfo, error) {
	return call[skepv1.GitInfo](ctx, c, post("/git/"+url.PathEscape(req.GetStack())+"/rotate", nil, req))
}
