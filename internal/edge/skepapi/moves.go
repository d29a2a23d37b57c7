package skepapi

import (
	"context"
	"net/http"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) moveEndpoints() []Endpoint {
	return []Endpoint{
		handle(Endpoint{
			Pattern: "GET /skep/v1/nodes/{id}/drain", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Lists the tasks that a drain of a node waits for, with the reasons.",
		}, a.draining),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/rebalance", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: mediumBody,
			Summary: "rebalanced tasks",
			Doc:     "Starts the moves that spread tasks more evenly. Repeat it until no moves are running or planned.",
		}, skepv1.NewMovesClient, skepv1.MovesClient.Rebalance, nil),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/promote", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "promoted the canaries of service",
			Doc:     "Continues the update of a service whose canaries are ready.",
		}, promote),
	}
}

func (a *API) draining(r *http.Request, _ *noBody) ([]client.DrainingTask, error) {
	state, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return nil, err
	}
	node := state.Node(r.PathValue("id"))
	if node == nil {
		return nil, model.NotFoundError("node", r.PathValue("id"))
	}
	tasks := []client.DrainingTask{}
	for _, t := range preview.Draining(state, node, time.Now()) {
		tasks = append(tasks, client.DrainingTask(t))
	}
	return tasks, nil
}

func promote(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, _ *noBody) (*skepv1.PromoteResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewHistoryClient(leader).Promote(ctx, &skepv1.PromoteRequest{ServiceId: service.GetId()})
}
