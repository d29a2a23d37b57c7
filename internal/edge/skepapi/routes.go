package skepapi

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) routeEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/https/routes", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Lists the routes of the HTTPS router with their certificates, and the grants of host names.",
			Query: []Param{{"stack", String, "Only the routes of this stack, without the grants."}},
		}, skepv1.NewInsightClient, skepv1.InsightClient.ListRoutes, func(r *http.Request, req *skepv1.ListRoutesRequest) {
			req.Stack = r.URL.Query().Get("stack")
		}),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/https/explain", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Describes how the HTTPS router serves a URL, or why it does not.",
			Query: []Param{{"url", String, "The URL, such as `https://shop.example.com/api`. Required."}},
		}, explainRoute),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/https/grants", Role: users.Admin,
			Summary: "changed the grants of host",
			Doc:     "Grants host names to a team or a stack, or revokes them. With `dry_run`, it only returns the plan.",
		}, changeGrants),
	}
}

func explainRoute(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.ExplainRouteResponse, error) {
	return skepv1.NewInsightClient(leader).ExplainRoute(ctx, &skepv1.ExplainRouteRequest{Url: r.URL.Query().Get("url")})
}

func changeGrants(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.ChangeGrantsRequest,
) (*skepv1.PolicyPlan, error) {
	authz.SetObject(r.Context(), strings.Join(req.GetHosts(), ", "))
	plan, err := skepv1.NewSwarmPoliciesClient(leader).ChangeGrants(ctx, req)
	if err != nil {
		return nil, err
	}
	recordPlan(r, plan)
	return plan, nil
}
