package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// ReleaseDefaults returns which release's defaults the swarm has.
func (c *Client) ReleaseDefaults(ctx context.Context, req *skepv1.GetDefaultsReleaseRequest) (*skepv1.DefaultsReport, error) {
	return call[skepv1.DefaultsReport](ctx, c, get("/release-defaults", params(map[string]any{"details": req.GetDetails()})))
}

// SetReleaseDefaults gives the swarm the defaults of a release. Its stacks get them with their next deployments.
func (c *Client) SetReleaseDefaults(ctx context.Context, req *skepv1.DefaultsRelease) (*skepv1.DefaultsReport, error) {
	return call[skepv1.DefaultsReport](ctx, c, post("/release-defaults", nil, req))
}
