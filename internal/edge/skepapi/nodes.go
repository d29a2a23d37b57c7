package skepapi

import (
	"fmt"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) nodeEndpoints() []Endpoint {
	return []Endpoint{
		handle(Endpoint{
			Pattern: "POST /skep/v1/nodes/{id}/plan", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Returns which tasks an update of a node would start, stop and move, and which of them would stay pending.",
		}, a.planNode),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/tokens", Role: users.Auditor,
			Summary: "listed the join tokens",
			Doc:     "Lists the expiring join tokens.",
		}, skepv1.NewTokensClient, skepv1.TokensClient.ListTokens, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/tokens", Role: users.Admin, MaxBody: mediumBody,
			Summary: "created a join token",
			Doc:     "Creates an expiring join token.",
		}, skepv1.NewTokensClient, skepv1.TokensClient.CreateToken, nil),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/tokens/{id}", Role: users.Admin,
			Summary: "revoked join token",
			Doc:     "Revokes an expiring join token.",
		}, skepv1.NewTokensClient, skepv1.TokensClient.RemoveToken, func(r *http.Request, req *skepv1.RemoveTokenRequest) {
			req.Id = r.PathValue("id")
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/unlocking", Role: users.Auditor,
			Summary: "read the peer unlock setting",
			Doc:     "Reports whether running managers unlock restarted ones.",
		}, skepv1.NewUnlockClient, skepv1.UnlockClient.GetState, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/unlocking", Role: users.Admin,
			Summary: "changed the peer unlock setting",
			Doc:     "Sets whether running managers unlock restarted ones.",
		}, skepv1.NewUnlockClient, skepv1.UnlockClient.Configure, func(r *http.Request, req *skepv1.ConfigureUnlockRequest) {
			authz.SetChange(r.Context(), fmt.Sprintf("on: %t", req.GetOn()))
		}),
		handle(Endpoint{
			Pattern: "POST /skep/v1/find-manager", Role: users.Admin, AnyNode: true,
			Summary: "looked for a manager at",
			Doc:     "Gives this node the new address of a manager of its swarm.",
		}, a.findManager),
	}
}

// planNode previews a node update on this manager's copy of the state.
func (a *API) planNode(r *http.Request, spec *swarm.NodeSpec) ([]client.NodeMove, error) {
	stored, err := convert.StoreNodeSpec(*spec)
	if err != nil {
		return nil, err
	}
	state, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return nil, err
	}
	node := state.Node(r.PathValue("id"))
	if node == nil {
		return nil, model.NotFoundError("node", r.PathValue("id"))
	}
	node = model.Clone(node)
	node.Spec, node.Role = stored, stored.GetDesiredRole()
	moves := []client.NodeMove{}
	for _, move := range preview.PlanNode(state, node, time.Now()) {
		moves = append(moves, client.NodeMove(move))
	}
	return moves, nil
}

func (a *API) findManager(r *http.Request, req *client.FindManagerRequest) (*client.FoundManager, error) {
	authz.SetObject(r.Context(), req.Addr)
	id, err := a.Membership.FindManager(r.Context(), httpapi.TrimPasted(req.Addr))
	return &client.FoundManager{NodeID: id}, err
}
