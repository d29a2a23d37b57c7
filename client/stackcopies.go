package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// GetStackCopy returns the record of a stack that is a copy; that of another stack has no source. If the request names a
// source, it returns the record that a new copy would get.
func (c *Client) GetStackCopy(ctx context.Context, req *skepv1.GetStackCopyRequest) (*skepv1.StackCopy, error) {
	query := params(map[string]any{"source": req.GetSource()})
	return call[skepv1.StackCopy](ctx, c, get("/stack-copies/"+url.PathEscape(req.GetStack()), query))
}

// CopyStackData makes a new stack a copy of another, and starts to restore the volumes that it lacks.
func (c *Client) CopyStackData(ctx context.Context, req *skepv1.CopyStackDataRequest) (*skepv1.CopyStackDataResponse, error) {
	return call[skepv1.CopyStackDataResponse](ctx, c, post("/stack-copies/"+url.PathEscape(req.GetStack()), nil, req))
}
