package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListRoutes returns the routes of the HTTPS router and the grants of host names, within the caller's scope.
func (c *Client) ListRoutes(ctx context.Context) (*skepv1.ListRoutesResponse, error) {
	return call[skepv1.ListRoutesResponse](ctx, c, get("/https/routes", nil))
}

// ListRoutesOfStack is ListRoutes for the services of one stack.
func (c *Client) ListRoutesOfStack(ctx context.Context, stack string) (*skepv1.ListRoutesResponse, error) {
	return call[skepv1.ListRoutesResponse](ctx, c, get("/https/routes", params(map[string]any{"stack": stack})))
}

// ExplainRoute describes how the HTTPS router serves a URL, or why it does not.
func (c *Client) ExplainRoute(ctx context.Context, url string) (*skepv1.ExplainRouteResponse, error) {
	return call[skepv1.ExplainRouteResponse](ctx, c, get("/https/explain", params(map[string]any{"url": url})))
}

// ChangeGrants grants host names to a team or a stack, or revokes them.
func (c *Client) ChangeGrants(ctx context.Context, req *skepv1.ChangeGrantsRequest) (*skepv1.PolicyPlan, error) {
	return call[skepv1.PolicyPlan](ctx, c, post("/https/grants", nil, req))
}
