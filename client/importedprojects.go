package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// GetImportedProject returns the compose files, env files and profiles that an imported stack remembers. The result has no
// files for any other stack.
func (c *Client) GetImportedProject(ctx context.Context, stack string) (*skepv1.ImportedProject, error) {
	return call[skepv1.ImportedProject](ctx, c, get("/imported-projects/"+url.PathEscape(stack), nil))
}

// SetImportedProject replaces what a stack remembers. Without files, it removes the record.
func (c *Client) SetImportedProject(ctx context.Context, p *skepv1.ImportedProject) (*skepv1.SetImportedProjectResponse, error) {
	return call[skepv1.SetImportedProjectResponse](ctx, c, post("/imported-projects/"+url.PathEscape(p.GetStack()), nil, p))
}
