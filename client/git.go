package client

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListGit lists the stacks that follow a git branch. With the name of a stack it returns that one, or an error.
func (c *Client) ListGit(ctx context.Context, stack string) (*skepv1.ListGitResponse, error) {
	return call[skepv1.ListGitResponse](ctx, c, get("/git", params(map[string]any{"stack": stack})))
}

// PutGit connects a stack to a git branch, or changes that connection.
func (c *Client) PutGit(ctx context.Context, req *skepv1.PutGitRequest) (*skepv1.GitInfo, error) {
	return call[skepv1.GitInfo](ctx, c, post("/git", nil, req))
}

// RemoveGit disconnects a stack from its git branch.
func (c *Client) RemoveGit(ctx context.Context, stack string) (*skepv1.RemoveGitResponse, error) {
	return call[skepv1.RemoveGitResponse](ctx, c, del("/git/"+url.PathEscape(stack), nil))
}

// ControlGit requests a check of a stack's branch, or pauses or resumes the checks.
func (c *Client) ControlGit(ctx context.Context, req *skepv1.ControlGitRequest) (*skepv1.GitInfo, error) {
	return call[skepv1.GitInfo](ctx, c, post("/git/"+url.PathEscape(req.GetStack())+"/control", nil, req))
}

// AwaitGitOrder returns the order of a stack's git job once its version differs from after, or after a timeout. Only
// that job may call it.
func (c *Client) AwaitGitOrder(ctx context.Context, stack, after string, timeout time.Duration) (*skepv1.GitOrder, error) {
	query := url.Values{"after": {after}, "timeout": {strconv.FormatInt(max(timeout, 0).Milliseconds(), 10)}}
	return call[skepv1.GitOrder](ctx, c, get("/git/"+url.PathEscape(stack)+"/order", query))
}

// ReportGit stores the status of a stack's git job. Only that job may call it.
func (c *Client) ReportGit(ctx context.Context, req *skepv1.ReportGitRequest) (*skepv1.ReportGitResponse, error) {
	return call[skepv1.ReportGitResponse](ctx, c, post("/git/"+url.PathEscape(req.GetStack())+"/status", nil, req))
}
