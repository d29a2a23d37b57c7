package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// CheckNetworks checks and repairs the networks of all nodes.
func (c *Client) CheckNetworks(ctx context.Context, req *skepv1.CheckNetworksRequest) (*skepv1.CheckNetworksResponse, error) {
	query := params(map[string]any{"target": req.GetTarget()})
	return call[skepv1.CheckNetworksResponse](ctx, c, post("/networks/check", query, nil))
}

// EncryptNetworks encrypts all overlay networks in place, and all future ones. It changes nothing unless the encrypted
// paths between the nodes work.
func (c *Client) EncryptNetworks(ctx context.Context, req *skepv1.EncryptNetworksRequest) (*skepv1.EncryptNetworksResponse, error) {
	return call[skepv1.EncryptNetworksResponse](ctx, c, post("/networks/encrypt", nil, req))
}

// ListNetPolicies returns the closed networks and the egress rules.
func (c *Client) ListNetPolicies(ctx context.Context) (*skepv1.ListNetPoliciesResponse, error) {
	return call[skepv1.ListNetPoliciesResponse](ctx, c, get("/networks/policies", nil))
}

// ChangeNetPolicies closes and opens networks, and changes egress rules.
func (c *Client) ChangeNetPolicies(ctx context.Context, req *skepv1.ChangeNetPoliciesRequest) (*skepv1.ListNetPoliciesResponse, error) {
	return call[skepv1.ListNetPoliciesResponse](ctx, c, post("/networks/policies", nil, req))
}

// ExplainReach reports whether one service may connect to another, and why.
func (c *Client) ExplainReach(ctx context.Context, req *skepv1.ExplainReachRequest) (*skepv1.ExplainReachResponse, error) {
	query := params(map[string]any{"from": req.GetFrom(), "to": req.GetTo()})
	return call[skepv1.ExplainReachResponse](ctx, c, get("/networks/reach", query))
}

// FirewallRequest is the body of [Client.SetFirewall].
type FirewallRequest struct {
	// Allow is required.
	Allow *bool `json:"allow"`
}

// Firewall is the result of [Client.SetFirewall].
type Firewall struct {
	// Chains lists the chains of other firewalls that have rules for containers.
	Chains []string `json:"chains"`
}

// SetFirewall allows container traffic through the other firewalls of the daemon's host, or stops doing so.
func (c *Client) SetFirewall(ctx context.Context, allow bool) (*Firewall, error) {
	return call[Firewall](ctx, c, post("/firewall", nil, FirewallRequest{Allow: &allow}))
}
