package skepapi

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// maxReportBody leaves room for a part of a log in base64, and for the warnings.
const maxReportBody = 1 << 20

func (a *API) deploymentEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/deployment", Deploys: true, Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "started a deployment of",
			Doc: "Has the leader deploy services as the caller, each once its dependencies are ready. Joins an identical deployment " +
				"that is running, and replaces any other.",
		}, a.startDeployment),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/deployments/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Doc:   "Returns a deployment that is running or has ended recently.",
			Query: []Param{{"version", Integer, "Waits up to five seconds for a version other than this one."}},
		}, getDeployment),
		a.watchDeploymentEndpoint(),
		a.watchSummaryEndpoint(),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/deployments", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc:   "Lists the summaries of deployments, the newest first. Viewers get them without errors and warnings.",
			Query: []Param{{"stack", String, "Lists the last twenty of this stack, instead of the newest of each."}},
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.ListDeployments, func(r *http.Request, req *skepv1.ListDeploymentsRequest) {
			req.Stack = r.URL.Query().Get("stack")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/summaries/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Audit: httpapi.AuditNothing, MaxBody: maxReportBody,
			Doc: "Creates or updates the summary of the caller's deployment, and appends to its log.",
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.ReportDeployment, func(r *http.Request, req *skepv1.ReportDeploymentRequest) {
			req.Stack, req.Id = r.PathValue("name"), r.PathValue("id")
		}),
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/summaries/{id}/log", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Returns the summary and the log of a deployment.",
			Query: []Param{
				{"attempt", String, "That of the previous response."}, {"offset", Integer, "That of the previous response, to get only what is new."},
			},
		}, getDeploymentLog),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/stacks/{name}/deployment", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled the deployment of",
			Doc:     "Stops the deployment that the leader runs, or dismisses one that failed. Services that it has deployed remain.",
			Query:   []Param{{"id", String, "Leaves any deployment but this one alone."}},
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.CancelDeployment, func(r *http.Request, req *skepv1.CancelDeploymentRequest) {
			req.Stack, req.Id = r.PathValue("name"), r.URL.Query().Get("id")
		}),
	}
}

func getDeployment(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.GetDeploymentResponse, error) {
	req := &skepv1.GetDeploymentRequest{Stack: r.PathValue("name"), Id: r.PathValue("id")}
	if err := readNumbers(r, map[string]*uint64{"version": &req.Version}); err != nil {
		return nil, err
	}
	return skepv1.NewDeploymentsClient(leader).GetDeployment(ctx, req)
}

func getDeploymentLog(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody,
) (*skepv1.GetDeploymentLogResponse, error) {
	req := &skepv1.GetDeploymentLogRequest{Stack: r.PathValue("name"), Id: r.PathValue("id"), Attempt: r.URL.Query().Get("attempt")}
	if err := readNumbers(r, map[string]*uint64{"offset": &req.Offset}); err != nil {
		return nil, err
	}
	return skepv1.NewDeploymentsClient(leader).GetDeploymentLog(ctx, req)
}
