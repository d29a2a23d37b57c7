package skepapi

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) deploymentEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/stacks/{name}/deployment", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "started a deployment of",
			Doc:     "Has the leader deploy services as the caller, each once its dependencies are ready. Replaces the stack's previous deployment.",
		}, startDeployment),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/stacks/{name}/deployment", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled the deployment of",
			Doc:     "Stops the deployment that the leader runs, or dismisses one that failed. Services that it has deployed remain.",
		}, skepv1.NewDeploymentsClient, skepv1.DeploymentsClient.CancelDeployment, func(r *http.Request, req *skepv1.CancelDeploymentRequest) {
			req.Stack = r.PathValue("name")
		}),
	}
}

func startDeployment(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.DeploymentRequest,
) (*skepv1.StartDeploymentResponse, error) {
	req := &skepv1.StartDeploymentRequest{Stack: r.PathValue("name"), From: authz.CallerOf(ctx).From}
	if len(body.Services) == 0 {
		return nil, model.Invalidf("stack %s: the deployment has no services", req.GetStack())
	}
	var names, keys []string
	for _, s := range body.Services {
		name := s.Spec.Name
		switch {
		case name == "" || s.Key == "" || slices.Contains(names, name) || slices.Contains(keys, s.Key):
			return nil, model.Invalidf("service %q: each service needs a Key and a name of its own", name)
		case s.Spec.Labels[stackname.Label] != req.GetStack():
			return nil, model.Invalidf("service %s: its label %s must be %s", name, stackname.Label, req.GetStack())
		}
		definition, err := json.Marshal(s)
		if err != nil {
			return nil, model.Wrap(model.Invalid, err, "encode service "+name)
		}
		names, keys = append(names, name), append(keys, s.Key)
		req.Services = append(req.Services, &skepv1.DeploymentService{Name: name, Definition: definition})
	}
	authz.SetChange(r, "services: "+strings.Join(names, ", "))
	return skepv1.NewDeploymentsClient(leader).StartDeployment(ctx, req)
}
