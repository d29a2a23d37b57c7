package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListVariables returns the variables that are stored for the compose files of a stack, or of all stacks for "".
func (c *Client) ListVariables(ctx context.Context, stack string) (*skepv1.ListVariablesResponse, error) {
	return call[skepv1.ListVariablesResponse](ctx, c, get("/variables", params(map[string]any{"stack": stack})))
}

// ListVariablesForDeployment is ListVariables, and adds what a deployment needs to apply the variables.
func (c *Client) ListVariablesForDeployment(ctx context.Context, stack string) (*skepv1.ListVariablesResponse, error) {
	return call[skepv1.ListVariablesResponse](ctx, c, get("/variables", params(map[string]any{"stack": stack, "deployment": true})))
}

// SetVariables sets and removes variables of a stack, or rolls them back to their previous values.
func (c *Client) SetVariables(ctx context.Context, req *skepv1.SetVariablesRequest) (*skepv1.SetVariablesResponse, error) {
	return call[skepv1.SetVariablesResponse](ctx, c, post("/variables/"+url.PathEscape(req.GetStack()), nil, req))
}
