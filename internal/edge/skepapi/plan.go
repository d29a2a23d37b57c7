package skepapi

import (
	"cmp"
	"context"
	"net/http"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
)

func (a *API) planEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/plan", Deploys: true, Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "planned a deployment of",
			Doc:     "Returns what deploying a stack would change, as `skep deploy --plan`. Without `Stack`, plans updates of services.",
		}, a.plan),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/services/{id}/refresh", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "refreshed the registry credentials or defaults of service",
			Doc:     "Stores new registry credentials or defaults with a service and records where its images are, without updating it.",
		}, a.refresh),
	}
}

func (a *API) plan(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.PlanRequest,
) (*skepv1.StackPlan, error) {
	authz.SetObject(r.Context(), body.Stack)
	authz.SetDryRun(r.Context(), true)
	warnings := map[string][]string{}
	req, err := a.planRequest(ctx, api.NewControlClient(leader), r, body, warnings)
	if err != nil {
		return nil, err
	}
	plan, err := skepv1.NewPlansClient(leader).PlanStack(ctx, req)
	if err != nil {
		return nil, err
	}
	auditPlan(r, "", plan)
	for _, step := range plan.GetSteps() {
		if step.GetKind() == "service" {
			warning.AddToStep(step, warning.List(warning.Image, warnings[step.GetName()]...))
		}
	}
	return plan, nil
}

// planRequest converts a stack as the routes that create its parts do. It adds the warnings about images, by service.
func (a *API) planRequest(
	ctx context.Context, c api.ControlClient, r *http.Request, body *client.PlanRequest, warnings map[string][]string,
) (*skepv1.PlanStackRequest, error) {
	req := &skepv1.PlanStackRequest{Stack: body.Stack, Prune: body.Prune, Inactive: body.Inactive, OnlyPrivileges: body.OnlyPrivileges}
	add := func(to *[][]byte, m proto.Message) error {
		data, err := proto.Marshal(m)
		*to = append(*to, data)
		return err
	}
	for _, n := range body.Networks {
		if err := add(&req.Networks, convert.StoreNetworkSpec(n)); err != nil {
			return nil, err
		}
	}
	for _, s := range body.Secrets {
		if err := add(&req.Secrets, convert.StoreSecretSpec(s)); err != nil {
			return nil, err
		}
	}
	for _, s := range body.Configs {
		if err := add(&req.Configs, convert.StoreConfigSpec(s)); err != nil {
			return nil, err
		}
	}
	specs := make([]*api.ServiceSpec, len(body.Services))
	for i, s := range body.Services {
		var err error
		specs[i], err = convert.StoreServiceSpec(s, nil)
		if err != nil {
			return nil, err
		}
	}
	found, images, errs := make([][]string, len(specs)), make([]*skepv1.PlannedImage, len(specs)), make([]error, len(specs))
	imageresolve.ForEach(specs, func(i int, spec *api.ServiceSpec) {
		if body.OnlyPrivileges {
			return
		}
		name := spec.GetAnnotations().GetName()
		old, _ := cluster.FindService(ctx, c, name, false) // nil for a new service; the plan reports other errors
		if old.GetSpec().GetAnnotations().GetName() != name {
			old = nil
		}
		found[i] = a.Images.Preview(ctx, old.GetSpec(), spec, imageresolve.RequestOf(r))
		if body.Stack != "" {
			images[i], errs[i] = a.Images.NameVolumes(ctx, old.GetSpec(), spec, imageresolve.RequestOf(r))
		}
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	req.Images = map[string]*skepv1.PlannedImage{}
	for i, spec := range specs {
		if images[i] != nil {
			req.Images[spec.GetAnnotations().GetName()] = images[i]
		}
		warnings[spec.GetAnnotations().GetName()] = found[i]
		if err := add(&req.Services, spec); err != nil {
			return nil, err
		}
	}
	return req, nil
}

func (a *API) refresh(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.RefreshRequest,
) (*swarm.ServiceUpdateResponse, error) {
	service, err := serviceOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	if err := RefreshService(ctx, leader, service.GetId(), *body); err != nil {
		return nil, err
	}
	return &swarm.ServiceUpdateResponse{Warnings: a.Images.Refresh(ctx, service.GetSpec())}, nil
}

// RefreshService stores the credentials and the defaults of a service, which an update does on the side.
func RefreshService(ctx context.Context, leader grpc.ClientConnInterface, id string, change client.RefreshRequest) error {
	if change.RegistryAuth != "" {
		if _, err := authconfig.Decode(change.RegistryAuth); err != nil {
			return model.Wrap(model.Invalid, err, "read RegistryAuth")
		}
		req := &skepv1.SetServiceLoginRequest{ServiceId: id, RegistryAuth: change.RegistryAuth}
		if _, err := skepv1.NewRegistriesClient(leader).SetServiceLogin(ctx, req); err != nil {
			return err
		}
	}
	if change.Defaults == nil {
		return nil
	}
	req := &skepv1.SetServiceDefaultsRequest{ServiceId: id, Value: *change.Defaults}
	_, err := skepv1.NewReleaseDefaultsClient(leader).SetServiceDefaults(ctx, req)
	return err
}

// serviceOf returns the service that the path of a request names, and makes it the object of the audit record.
func serviceOf(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request) (*api.Service, error) {
	service, err := cluster.FindService(ctx, api.NewControlClient(leader), r.PathValue("id"), false)
	if err != nil {
		return nil, err
	}
	authz.SetObject(r.Context(), model.NameOf(service))
	return service, nil
}
