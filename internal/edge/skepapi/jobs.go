package skepapi

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) jobEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "GET /skep/v1/services/{id}/runs", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Lists the recent runs of a scheduled job or a one-off command, as `skep runs`.",
		}, listRuns),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/runs", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "started a run of job",
			Doc:     "Requests a run of a scheduled job now.",
		}, startRun),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/runs/cancel", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled the run of job",
			Doc:     "Stops the run in progress of a scheduled job or a one-off command, as `skep run --cancel`.",
		}, cancelRun),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/commands", Role: users.Admin, Scope: httpapi.OwnContainers, MaxBody: mediumBody,
			Summary: "started a one-off command of service",
			Doc:     "Creates a temporary job that runs a command once with the settings of a service. A scoped operator may call it too.",
		}, runCommand),
	}
}

func listRuns(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.ListRunsResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewJobsClient(leader).ListRuns(ctx, &skepv1.ListRunsRequest{ServiceId: service.GetId()})
}

func startRun(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.StartRunResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewJobsClient(leader).StartRun(ctx, &skepv1.StartRunRequest{ServiceId: service.GetId()})
}

func cancelRun(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.CancelRunResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewJobsClient(leader).CancelRun(ctx, &skepv1.CancelRunRequest{ServiceId: service.GetId()})
}

func runCommand(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *skepv1.RunCommandRequest,
) (*skepv1.StartRunResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	req.ServiceId = service.GetId()
	return skepv1.NewJobsClient(leader).RunCommand(ctx, req)
}
