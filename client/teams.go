package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListTeams returns the teams in the caller's scope, or only the one with a name unless that is "".
func (c *Client) ListTeams(ctx context.Context, name string) (*skepv1.ListTeamsResponse, error) {
	return call[skepv1.ListTeamsResponse](ctx, c, get("/teams", params(map[string]any{"name": name})))
}

// ChangeTeam creates, changes or removes a team.
func (c *Client) ChangeTeam(ctx context.Context, req *skepv1.ChangeTeamRequest) (*skepv1.PolicyPlan, error) {
	return call[skepv1.PolicyPlan](ctx, c, post("/teams", nil, req))
}

// GetPolicy returns the swarm's whole policy.
func (c *Client) GetPolicy(ctx context.Context) (*skepv1.GetPolicyResponse, error) {
	return call[skepv1.GetPolicyResponse](ctx, c, get("/policy", nil))
}

// ApplyPolicy replaces sections of the swarm's policy.
func (c *Client) ApplyPolicy(ctx context.Context, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	return call[skepv1.PolicyPlan](ctx, c, post("/policy", nil, req))
}

// PlanPolicy returns what ApplyPolicy would do. Unlike a dry run of that, it is open to auditors.
func (c *Client) PlanPolicy(ctx context.Context, req *skepv1.ApplyPolicyRequest) (*skepv1.PolicyPlan, error) {
	return call[skepv1.PolicyPlan](ctx, c, post("/policy/plan", nil, req))
}
