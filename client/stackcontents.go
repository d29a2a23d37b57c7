package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// GetStackContents lists what outlives the services of a stack.
func (c *Client) GetStackContents(ctx context.Context, req *skepv1.GetStackContentsRequest) (*skepv1.StackContents, error) {
	query := params(map[string]any{"volumes": req.GetVolumes()})
	return call[skepv1.StackContents](ctx, c, get("/stacks/"+url.PathEscape(req.GetStack())+"/contents", query))
}

// ForgetStack deletes the variables and the other records of a stack without services.
func (c *Client) ForgetStack(ctx context.Context, stack string) (*skepv1.ForgetStackResponse, error) {
	return call[skepv1.ForgetStackResponse](ctx, c, del("/stacks/"+url.PathEscape(stack)+"/contents", nil))
}
