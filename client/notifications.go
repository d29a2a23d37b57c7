package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListTargets lists the targets of notifications, without their URLs and keys.
func (c *Client) ListTargets(ctx context.Context) (*skepv1.ListTargetsResponse, error) {
	return call[skepv1.ListTargetsResponse](ctx, c, get("/notifications", nil))
}

// AddTarget adds a target of notifications.
func (c *Client) AddTarget(ctx context.Context, req *skepv1.AddTargetRequest) (*skepv1.AddTargetResponse, error) {
	return call[skepv1.AddTargetResponse](ctx, c, post("/notifications", nil, req))
}

// UpdateTarget changes whether a target receives the verdicts of deployments.
func (c *Client) UpdateTarget(ctx context.Context, req *skepv1.UpdateTargetRequest) (*skepv1.UpdateTargetResponse, error) {
	return call[skepv1.UpdateTargetResponse](ctx, c, post("/notifications/"+url.PathEscape(req.GetName()), nil, req))
}

// RotateTarget replaces the URLs or the signing key of a target, and keeps its settings and undelivered messages.
func (c *Client) RotateTarget(ctx context.Context, req *skepv1.RotateTargetRequest) (*skepv1.RotateTargetResponse, error) {
	return call[skepv1.RotateTargetResponse](ctx, c, post("/notifications/"+url.PathEscape(req.GetName())+"/rotate", nil, req))
}

// RemoveTarget removes a target of notifications.
func (c *Client) RemoveTarget(ctx context.Context, name string) (*skepv1.RemoveTargetResponse, error) {
	return call[skepv1.RemoveTargetResponse](ctx, c, del("/notifications/"+url.PathEscape(name), nil))
}

// TestTarget sends a test message and a heartbeat to a target.
func (c *Client) TestTarget(ctx context.Context, req *skepv1.TestTargetRequest) (*skepv1.TestTargetResponse, error) {
	return call[skepv1.TestTargetResponse](ctx, c, post("/notifications/"+url.PathEscape(req.GetName())+"/test", nil, req))
}

// DismissNotificationsNote ends the note about a swarm that has no target.
func (c *Client) DismissNotificationsNote(ctx context.Context) (*skepv1.NotifySettings, error) {
	return call[skepv1.NotifySettings](ctx, c, del("/notifications-note", nil))
}
