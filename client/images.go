package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListTrust returns the rules that require signed images, and the services that they reject.
func (c *Client) ListTrust(ctx context.Context) (*skepv1.ListTrustResponse, error) {
	return call[skepv1.ListTrustResponse](ctx, c, get("/trust", nil))
}

// ChangeTrust changes the rule for some images.
func (c *Client) ChangeTrust(ctx context.Context, req *skepv1.ChangeTrustRequest) (*skepv1.ListTrustResponse, error) {
	return call[skepv1.ListTrustResponse](ctx, c, post("/trust", nil, req))
}

// CheckImage reports whether an image is signed as its rule requires.
func (c *Client) CheckImage(ctx context.Context, image string) (*skepv1.ImageVerdict, error) {
	return call[skepv1.ImageVerdict](ctx, c, get("/trust/check", params(map[string]any{"image": image})))
}

// CheckImageFor is CheckImage with the rules for a stack and its team.
func (c *Client) CheckImageFor(ctx context.Context, image, stack string) (*skepv1.ImageVerdict, error) {
	return call[skepv1.ImageVerdict](ctx, c, get("/trust/check", params(map[string]any{"image": image, "stack": stack})))
}

// ListLogins returns the registries that the swarm has credentials for.
func (c *Client) ListLogins(ctx context.Context) (*skepv1.ListLoginsResponse, error) {
	return call[skepv1.ListLoginsResponse](ctx, c, get("/registries", nil))
}

// SetLogin stores credentials for a registry. Unless unchecked is set, the registry has to accept them first.
func (c *Client) SetLogin(ctx context.Context, login *skepv1.RegistryLogin, unchecked bool) (*skepv1.SetLoginResponse, error) {
	return call[skepv1.SetLoginResponse](ctx, c, post("/registries", params(map[string]any{"unchecked": unchecked}), login))
}

// RemoveLogin deletes the credentials for a registry.
func (c *Client) RemoveLogin(ctx context.Context, req *skepv1.RemoveLoginRequest) (*skepv1.RemoveLoginResponse, error) {
	query := params(map[string]any{"stack": req.GetStack()})
	return call[skepv1.RemoveLoginResponse](ctx, c, del("/registries/"+url.PathEscape(req.GetRegistry()), query))
}

// BuildFiles returns the SHA-256 digests, in hexadecimal, of the files that the node has kept from the caller's last build
// with a key.
func (c *Client) BuildFiles(ctx context.Context, key string) ([]string, error) {
	return callList[string](ctx, c, get("/build/files", params(map[string]any{"key": key})))
}
