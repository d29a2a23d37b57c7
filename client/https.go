package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// EnableHTTPS enables the HTTPS router, and changes the settings that the request has.
func (c *Client) EnableHTTPS(ctx context.Context, req *skepv1.EnableHTTPSRequest) (*skepv1.EnableHTTPSResponse, error) {
	return call[skepv1.EnableHTTPSResponse](ctx, c, post("/https/enable", nil, req))
}

// DisableHTTPS stops the HTTPS router and releases its ports.
func (c *Client) DisableHTTPS(ctx context.Context, req *skepv1.DisableHTTPSRequest) (*skepv1.DisableHTTPSResponse, error) {
	return call[skepv1.DisableHTTPSResponse](ctx, c, post("/https/disable", nil, req))
}

// RenewCertificates requests a new certificate for one host or for all, without waiting for it.
func (c *Client) RenewCertificates(ctx context.Context, req *skepv1.RenewCertificatesRequest) (*skepv1.RenewCertificatesResponse, error) {
	return call[skepv1.RenewCertificatesResponse](ctx, c, post("/https/renew", nil, req))
}

// RenewAccount gives the ACME account a new key, or replaces the account.
func (c *Client) RenewAccount(ctx context.Context, req *skepv1.RenewAccountRequest) (*skepv1.RenewAccountResponse, error) {
	return call[skepv1.RenewAccountResponse](ctx, c, post("/https/account", nil, req))
}

// ServedUI describes the name at which managers serve the web UI.
func (c *Client) ServedUI(ctx context.Context) (*skepv1.ServeUIResponse, error) {
	return call[skepv1.ServeUIResponse](ctx, c, get("/https/ui", nil))
}

// ServeUI replaces the settings with which managers serve the web UI at a name. Without any, they stop.
func (c *Client) ServeUI(ctx context.Context, req *skepv1.ServeUIRequest) (*skepv1.ServeUIResponse, error) {
	return call[skepv1.ServeUIResponse](ctx, c, post("/https/ui", nil, req))
}

// LocalRoot returns the root certificate of the local authority for .localhost, .test and .internal.
func (c *Client) LocalRoot(ctx context.Context) (*skepv1.GetLocalRootResponse, error) {
	return call[skepv1.GetLocalRootResponse](ctx, c, get("/https/root", nil))
}

// RotateLocalRoot replaces the local authority and the certificates that it has issued, and returns the new root.
func (c *Client) RotateLocalRoot(ctx context.Context) (*skepv1.GetLocalRootResponse, error) {
	return call[skepv1.GetLocalRootResponse](ctx, c, post("/https/root", nil, new(skepv1.RotateLocalRootRequest)))
}

// SetMaintenance begins or ends the maintenance of a stack, during which its routes respond with status 503. The change is
// in effect everywhere unless the response has unconfirmed nodes; the call can then be repeated.
func (c *Client) SetMaintenance(ctx context.Context, req *skepv1.SetMaintenanceRequest) (*skepv1.SetMaintenanceResponse, error) {
	return call[skepv1.SetMaintenanceResponse](ctx, c, post("/stacks/"+url.PathEscape(req.GetStack())+"/maintenance", nil, req))
}
