package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// WhoAmI returns the caller's identity and permissions.
func (c *Client) WhoAmI(ctx context.Context) (*skepv1.WhoAmI, error) {
	return call[skepv1.WhoAmI](ctx, c, get("/whoami", nil))
}

// ListUsers returns the users of the swarm.
func (c *Client) ListUsers(ctx context.Context) (*skepv1.ListUsersResponse, error) {
	return call[skepv1.ListUsersResponse](ctx, c, get("/users", nil))
}

// AddUser adds a user, with a certificate or a web UI link.
func (c *Client) AddUser(ctx context.Context, req *skepv1.AddUserRequest) (*skepv1.UserCertificateResponse, error) {
	return call[skepv1.UserCertificateResponse](ctx, c, post("/users", nil, req))
}

// ChangeUser changes the role or scope of a user.
func (c *Client) ChangeUser(ctx context.Context, req *skepv1.ChangeUserRequest) (*skepv1.ChangeUserResponse, error) {
	return call[skepv1.ChangeUserResponse](ctx, c, post("/users/"+url.PathEscape(req.GetName()), nil, req))
}

// RenewUser issues a new certificate to a user.
func (c *Client) RenewUser(ctx context.Context, req *skepv1.RenewUserRequest) (*skepv1.UserCertificateResponse, error) {
	return call[skepv1.UserCertificateResponse](ctx, c, post("/users/"+url.PathEscape(req.GetName())+"/renew", nil, req))
}

// RenewOwnCertificate issues a new certificate to the calling user, if an admin has allowed that.
func (c *Client) RenewOwnCertificate(ctx context.Context, req *skepv1.RenewOwnCertificateRequest) (*skepv1.UserCertificateResponse, error) {
	return call[skepv1.UserCertificateResponse](ctx, c, post("/whoami/renew", nil, req))
}

// RemoveUser removes a user and revokes all of the user's certificates.
func (c *Client) RemoveUser(ctx context.Context, name string) (*skepv1.RemoveUserResponse, error) {
	return call[skepv1.RemoveUserResponse](ctx, c, del("/users/"+url.PathEscape(name), nil))
}

// RotateUserCA shows or replaces the certificate authority that signs the certificates of users.
func (c *Client) RotateUserCA(ctx context.Context, req *skepv1.RotateAuthorityRequest) (*skepv1.RotateAuthorityResponse, error) {
	return call[skepv1.RotateAuthorityResponse](ctx, c, post("/users-authority", nil, req))
}
