package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListProviders returns the identity providers. With check, the leader contacts each of them.
func (c *Client) ListProviders(ctx context.Context, check bool) (*skepv1.ListProvidersResponse, error) {
	return call[skepv1.ListProvidersResponse](ctx, c, get("/sso", params(map[string]any{"check": check})))
}

// AddProvider adds or replaces an identity provider.
func (c *Client) AddProvider(ctx context.Context, req *skepv1.AddProviderRequest) (*skepv1.ProviderInfo, error) {
	return call[skepv1.ProviderInfo](ctx, c, post("/sso", nil, req))
}

// RemoveProvider removes an identity provider that has no users.
func (c *Client) RemoveProvider(ctx context.Context, name string) (*skepv1.RemoveProviderResponse, error) {
	return call[skepv1.RemoveProviderResponse](ctx, c, del("/sso/"+url.PathEscape(name), nil))
}

// SignIn exchanges an ID token for a user's certificate. It needs no client certificate. Repeating a request returns the
// same certificate.
func (c *Client) SignIn(ctx context.Context, req *skepv1.SignInRequest) (*skepv1.SignInResponse, error) {
	return call[skepv1.SignInResponse](ctx, c, post("/login", nil, req))
}
