package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListPolicies returns the admission rules and the services that violate them.
func (c *Client) ListPolicies(ctx context.Context) (*skepv1.ListPoliciesResponse, error) {
	return call[skepv1.ListPoliciesResponse](ctx, c, get("/policies", nil))
}

// ChangePolicies sets and removes admission rules.
func (c *Client) ChangePolicies(ctx context.Context, req *skepv1.ChangePoliciesRequest) (*skepv1.ListPoliciesResponse, error) {
	return call[skepv1.ListPoliciesResponse](ctx, c, post("/policies", nil, req))
}

// ListConsents returns the host access that services are allowed, and which services request it.
func (c *Client) ListConsents(ctx context.Context) (*skepv1.ListConsentsResponse, error) {
	return call[skepv1.ListConsentsResponse](ctx, c, get("/consents", nil))
}

// ChangeConsents grants or revokes host access.
func (c *Client) ChangeConsents(ctx context.Context, req *skepv1.ChangeConsentsRequest) (*skepv1.ListConsentsResponse, error) {
	return call[skepv1.ListConsentsResponse](ctx, c, post("/consents", nil, req))
}

// ChangeStackGrants grants host paths, networks, volumes or capabilities to the operators of stacks, or revokes them.
func (c *Client) ChangeStackGrants(ctx context.Context, req *skepv1.ChangeStackGrantsRequest) (*skepv1.ListConsentsResponse, error) {
	return call[skepv1.ListConsentsResponse](ctx, c, post("/consents/grants", nil, req))
}

// ListDefaults returns the default security options of containers.
func (c *Client) ListDefaults(ctx context.Context) (*skepv1.ListDefaultsResponse, error) {
	return call[skepv1.ListDefaultsResponse](ctx, c, get("/defaults", nil))
}

// ChangeDefaults sets and removes default security options.
func (c *Client) ChangeDefaults(ctx context.Context, req *skepv1.ChangeDefaultsRequest) (*skepv1.ListDefaultsResponse, error) {
	return call[skepv1.ListDefaultsResponse](ctx, c, post("/defaults", nil, req))
}

// ListLimits returns the resource quotas of stacks and their usage.
func (c *Client) ListLimits(ctx context.Context) (*skepv1.ListLimitsResponse, error) {
	return call[skepv1.ListLimitsResponse](ctx, c, get("/limits", nil))
}

// SetLimit changes the resource quota of a stack.
func (c *Client) SetLimit(ctx context.Context, req *skepv1.SetLimitRequest) (*skepv1.LimitInfo, error) {
	return call[skepv1.LimitInfo](ctx, c, post("/limits", nil, req))
}

// RemoveLimit removes the resource quota of a stack.
func (c *Client) RemoveLimit(ctx context.Context, stack string) (*skepv1.RemoveLimitResponse, error) {
	return call[skepv1.RemoveLimitResponse](ctx, c, del("/limits/"+url.PathEscape(stack), nil))
}
