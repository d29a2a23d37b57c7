package client

import (
	"context"
	"fmt"
	"iter"
	"net/url"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
)

// PlanRequest is a stack as a client would create its parts one by one. Services refer to networks, secrets and configs
// by name.
type PlanRequest struct {
	// Stack is the stack's name, or empty to plan only updates of services.
	Stack string
	// Prune removes the stack's services that are not in the request.
	Prune    bool
	Networks []network.CreateRequest
	Secrets  []swarm.SecretSpec
	Configs  []swarm.ConfigSpec
	Services []swarm.ServiceSpec
	// Inactive names the services of profiles that are not active.
	Inactive []string
	// OnlyPrivileges asks, in place of a plan, which of the objects the operators of the stack may not change. It needs the
	// role admin.
	OnlyPrivileges bool `json:",omitempty"`
}

// Plan returns what a deployment would change, and changes nothing.
func (c *Client) Plan(ctx context.Context, req PlanRequest) (*skepv1.StackPlan, error) {
	return call[skepv1.StackPlan](ctx, c, post("/plan", nil, req))
}

// RefreshRequest is the body of [Client.RefreshService].
type RefreshRequest struct {
	// RegistryAuth holds new credentials, encoded like Docker's X-Registry-Auth header. It may be empty.
	RegistryAuth string
	// Defaults, if not nil, is the new value of the label skep.deploy-defaults. An empty one removes the label.
	Defaults *string `json:",omitempty"`
}

// RefreshService stores new registry credentials with a service and records where its images are, without updating it.
func (c *Client) RefreshService(ctx context.Context, service string, req RefreshRequest) (*swarm.ServiceUpdateResponse, error) {
	return call[swarm.ServiceUpdateResponse](ctx, c, post("/services/"+url.PathEscape(service)+"/refresh", nil, req))
}

// SetPaused pauses or resumes the update of a service.
func (c *Client) SetPaused(ctx context.Context, req *skepv1.SetPausedRequest) (*skepv1.SetPausedResponse, error) {
	action, query := "/resume", params(map[string]any{"force": req.GetForce()})
	if req.GetPaused() {
		action, query = "/pause", nil
	}
	return call[skepv1.SetPausedResponse](ctx, c, post("/services/"+url.PathEscape(req.GetServiceId())+action, query, nil))
}

// Rollout returns a rollout of a service, by default the current one, and the state of the service's tasks.
func (c *Client) Rollout(ctx context.Context, req *skepv1.GetRolloutRequest) (*skepv1.RolloutProgress, error) {
	query := params(map[string]any{"rollout": req.GetId(), "version": req.GetServiceVersion()})
	return call[skepv1.RolloutProgress](ctx, c, get("/services/"+url.PathEscape(req.GetServiceId())+"/rollout", query))
}

// WatchRollouts yields the progress of some rollouts, whose requests have the IDs of their services: all of it first, and
// then the changes, which may be none, several times a second. An error is the last value.
func (c *Client) WatchRollouts(ctx context.Context, requests []*skepv1.GetRolloutRequest) iter.Seq2[*skepv1.RolloutChanges, error] {
	query := url.Values{}
	for _, req := range requests {
		query.Add("rollout", fmt.Sprintf("%s:%d:%d", req.GetServiceId(), req.GetId(), req.GetServiceVersion()))
	}
	return stream[skepv1.RolloutChanges](ctx, c, get("/rollouts", query), "watch rollouts")
}

// ServicesVersion identifies the state of some services, their rollouts and their tasks.
type ServicesVersion struct {
	Version string `json:"version"`
}

// AwaitServices returns the version of the services with some IDs once it differs from after, or when the timeout has
// passed.
func (c *Client) AwaitServices(ctx context.Context, ids []string, after string, timeout time.Duration) (*ServicesVersion, error) {
	query := params(map[string]any{"service": ids, "after": after, "timeout": int(timeout.Milliseconds())})
	return call[ServicesVersion](ctx, c, get("/services/version", query))
}

// ServiceHistory lists the revisions of a service, and compares two of them if From and To are set.
func (c *Client) ServiceHistory(ctx context.Context, req *skepv1.ListRevisionsRequest) (*skepv1.ListRevisionsResponse, error) {
	query := params(map[string]any{"from": req.GetFrom(), "to": req.GetTo()})
	return call[skepv1.ListRevisionsResponse](ctx, c, get("/services/"+url.PathEscape(req.GetServiceId())+"/history", query))
}

// RollBackService returns a service to a revision; without a number, to the last release that has worked.
func (c *Client) RollBackService(ctx context.Context, req *skepv1.ReturnToRequest) (*skepv1.ReturnToResponse, error) {
	query := params(map[string]any{
		"revision": req.GetNumber(), "version": req.GetServiceVersion(), "dry-run": req.GetDryRun(),
		"secrets": req.GetOptions().GetSecrets(), "timeout": timeoutOf(req.GetOptions()),
		"accept": req.GetOptions().GetAccept(), "keep-replicas": req.GetOptions().GetKeepReplicas(),
	})
	return call[skepv1.ReturnToResponse](ctx, c, post("/services/"+url.PathEscape(req.GetServiceId())+"/return", query, nil))
}

func timeoutOf(o *skepv1.RollbackOptions) uint64 {
	return uint64(max(0, o.GetTimeout().AsDuration().Milliseconds()))
}

// StackHistory lists the revisions of a stack.
func (c *Client) StackHistory(ctx context.Context, stack string) (*skepv1.ListStackRevisionsResponse, error) {
	return call[skepv1.ListStackRevisionsResponse](ctx, c, get("/stacks/"+url.PathEscape(stack)+"/history", nil))
}

// RollBackStack returns a stack to a revision; without a number, to the last release that has worked.
func (c *Client) RollBackStack(ctx context.Context, req *skepv1.ReturnStackToRequest) (*skepv1.ReturnStackToResponse, error) {
	query := params(map[string]any{
		"revision": req.GetNumber(), "plan": req.GetPlanId(), "dry-run": req.GetDryRun(),
		"secrets": req.GetOptions().GetSecrets(), "jobs": req.GetOptions().GetJobs(), "timeout": timeoutOf(req.GetOptions()),
		"accept": req.GetOptions().GetAccept(), "keep-replicas": req.GetOptions().GetKeepReplicas(),
	})
	return call[skepv1.ReturnStackToResponse](ctx, c, post("/stacks/"+url.PathEscape(req.GetStack())+"/return", query, nil))
}
