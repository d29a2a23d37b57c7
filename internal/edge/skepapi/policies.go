package skepapi

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) policyEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/policies", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the admission rules and the services that violate them.",
		}, a.listPolicies),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/policies", Role: users.Admin, MaxBody: largeBody,
			Summary: "changed admission rules",
			Doc:     "Sets and removes admission rules, or previews the effect.",
		}, a.changePolicies),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/consents", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the host access that services are allowed, which services request it, and the grants of stacks.",
		}, skepv1.NewConsentsClient, skepv1.ConsentsClient.ListConsents, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/consents", Role: users.Admin,
			Summary: "changed the allowed host access",
			Doc:     "Grants or revokes host access.",
		}, skepv1.NewConsentsClient, skepv1.ConsentsClient.ChangeConsents, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/consents/grants", Role: users.Admin,
			Summary: "changed the grants of stacks",
			Doc:     "Grants host paths, networks, volumes or the default capabilities to the operators of stacks, or revokes them.",
		}, skepv1.NewConsentsClient, skepv1.ConsentsClient.ChangeStackGrants, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/defaults", Role: users.Auditor,
			Summary: "listed the default security options",
			Doc:     "Lists the default security options, and the containers that do not have them yet.",
		}, skepv1.NewDefaultsClient, skepv1.DefaultsClient.ListDefaults, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/defaults", Role: users.Admin,
			Summary: "changed the default security options",
			Doc:     "Sets and removes default security options.",
		}, skepv1.NewDefaultsClient, skepv1.DefaultsClient.ChangeDefaults, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/limits", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the resource quotas of stacks and their usage.",
		}, skepv1.NewLimitsClient, skepv1.LimitsClient.ListLimits, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/limits", Role: users.Admin,
			Summary: "set the limits of stack",
			Doc:     "Changes the resource quota of a stack, or with `dry_run` reports what it would reject.",
		}, skepv1.NewLimitsClient, skepv1.LimitsClient.SetLimit, func(r *http.Request, req *skepv1.SetLimitRequest) {
			authz.SetObject(r.Context(), req.GetStack())
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/limits/{name}", Role: users.Admin,
			Summary: "removed the limits of stack",
			Doc:     "Removes the resource quota of a stack.",
		}, skepv1.NewLimitsClient, skepv1.LimitsClient.RemoveLimit, func(r *http.Request, req *skepv1.RemoveLimitRequest) {
			req.Stack = r.PathValue("name")
		}),
	}
}

func (a *API) listPolicies(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.ListPoliciesResponse, error) {
	list, err := skepv1.NewPoliciesClient(leader).ListPolicies(ctx, new(skepv1.ListPoliciesRequest))
	if err != nil {
		return nil, err
	}
	return list, a.addRootUsers(r, list)
}

func (a *API) changePolicies(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.ChangePoliciesRequest,
) (*skepv1.ListPoliciesResponse, error) {
	list, err := skepv1.NewPoliciesClient(leader).ChangePolicies(ctx, req)
	if err != nil {
		return nil, err
	}
	return list, a.addRootUsers(r, list)
}
