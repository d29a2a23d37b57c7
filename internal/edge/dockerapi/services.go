package dockerapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
)

func (a *API) serviceRoutes() []httpapi.Route {
	return []httpapi.Route{
		{
			Pattern: "GET /services", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered,
			Handler: a.onLeader(listServices),
		},
		{
			Pattern: "GET /services/{id}", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered,
			Handler: a.onLeader(getService),
		},
		{
			Pattern: "POST /services/create", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "created service", Handler: a.onLeader(a.createService),
		},
		{
			Pattern: "POST /services/{id}/update", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "updated service", Handler: a.onLeader(a.updateService),
		},
		{
			Pattern: "DELETE /services/{id}", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed service", Handler: a.onLeader(a.removeService),
		},
		{Pattern: "GET /services/{id}/logs", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.serviceLogs},
	}
}

func listServices(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "name", "id", "label", "mode", "runtime")
	if err != nil {
		return err
	}
	withStatus := false
	if !httpapi.RequestVersion(r).Before(41) {
		withStatus, err = httpapi.StrictBool(r, "status")
		if err != nil {
			return err
		}
	}
	runtimes := f["runtime"]
	if len(runtimes) == 0 {
		runtimes = []string{string(swarm.RuntimeContainer)}
	}
	resp, err := c.ListServices(ctx, &api.ListServicesRequest{Filters: &api.ListServicesRequest_Filters{
		NamePrefixes: f["name"], IdPrefixes: f["id"], Labels: labelMap(f["label"]), Runtimes: runtimes,
	}})
	if err != nil {
		return err
	}
	out := make([]swarm.Service, 0, len(resp.GetServices()))
	for _, s := range resp.GetServices() {
		if f.Exact("mode", convert.ServiceMode(s.GetSpec())) {
			out = append(out, serviceFor(ctx, s))
		}
	}
	if withStatus && len(out) > 0 {
		if err := addStatuses(ctx, c, out); err != nil {
			return err
		}
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

// addStatuses fills in how many tasks run, for all services in one call.
func addStatuses(ctx context.Context, c api.ControlClient, services []swarm.Service) error {
	index := make(map[string]int, len(services))
	req := new(api.ListServiceStatusesRequest)
	for i, s := range services {
		index[s.ID] = i
		req.Services = append(req.Services, s.ID)
	}
	resp, err := c.ListServiceStatuses(ctx, req)
	if err != nil {
		return err
	}
	for _, s := range resp.GetStatuses() {
		if i, ok := index[s.GetServiceId()]; ok {
			services[i].ServiceStatus = &swarm.ServiceStatus{
				RunningTasks: s.GetRunningTasks(), DesiredTasks: s.GetDesiredTasks(), CompletedTasks: s.GetCompletedTasks(),
			}
		}
	}
	return nil
}

func getService(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	insertDefaults, err := httpapi.StrictBool(r, "insertDefaults")
	if err != nil {
		return err
	}
	s, err := cluster.FindService(ctx, c, r.PathValue("id"), insertDefaults)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, serviceFor(ctx, s))
}

// serviceBody is a service spec with the network list of clients before 1.44.
type serviceBody struct {
	swarm.ServiceSpec
	Networks []swarm.NetworkAttachmentConfig
}

// readServiceSpec decodes, adapts and converts the body.
func readServiceSpec(w http.ResponseWriter, r *http.Request) (*api.ServiceSpec, error) {
	var body serviceBody
	if err := httpapi.ReadJSON(w, r, &body); err != nil {
		return nil, err
	}
	version := httpapi.RequestVersion(r)
	adaptServiceSpec(&body.ServiceSpec, version)
	if !version.Before(44) {
		body.Networks = nil
	}
	return convert.StoreServiceSpec(body.ServiceSpec, body.Networks)
}

func (a *API) createService(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	spec, err := readServiceSpec(w, r)
	if err != nil {
		return err
	}
	created, warnings, err := a.WriteService(ctx, c, ServiceChange{Spec: spec, Images: imageresolve.RequestOf(r)})
	if err != nil {
		return err
	}
	awaitEndpoint(ctx, c, created)
	return httpapi.WriteJSON(w, http.StatusCreated, swarm.ServiceCreateResponse{ID: created.GetId(), Warnings: warnings})
}

// awaitEndpoint returns once a new service has its ports and addresses, or after
// allocationTimeout. Allocation changes the service's version, which would fail a client's next update.
func awaitEndpoint(ctx context.Context, c api.ControlClient, s *api.Service) {
	spec := s.GetSpec()
	networks := spec.GetEndpoint().GetMode() == api.EndpointSpec_VIP &&
		slices.ContainsFunc(spec.GetTask().GetNetworks(), func(a *api.NetworkAttachmentConfig) bool {
			resp, err := c.GetNetwork(ctx, &api.GetNetworkRequest{NetworkId: a.GetTarget()})
			return err == nil && resp.GetNetwork().GetDriverState().GetName() == "overlay"
		})
	if len(spec.GetEndpoint().GetPorts()) == 0 && !networks {
		return
	}
	awaitAllocation(ctx, func(ctx context.Context) bool {
		resp, err := c.GetService(ctx, &api.GetServiceRequest{ServiceId: s.GetId()})
		return err != nil || resp.GetService().GetEndpoint() != nil
	})
}

func (a *API) updateService(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	version, err := versionQuery(r, "service")
	if err != nil {
		return err
	}
	spec, err := readServiceSpec(w, r)
	if err != nil {
		return err
	}
	change := ServiceChange{Spec: spec, Version: version, Images: imageresolve.RequestOf(r)}
	switch from := r.URL.Query().Get("registryAuthFrom"); from {
	case "", string(swarm.RegistryAuthFromSpec):
	case string(swarm.RegistryAuthFromPreviousSpec):
		change.TakesPreviousLogin = true
	default:
		return model.Errorf(model.Invalid, "invalid registryAuthFrom '%s'", from)
	}
	switch text := r.URL.Query().Get("rollback"); text {
	case "", "none":
	case "previous":
		change.Rollback = api.UpdateServiceRequest_PREVIOUS
	default:
		return model.Errorf(model.Internal, "unrecognized rollback option %s", text)
	}
	change.Old, err = cluster.FindService(ctx, c, r.PathValue("id"), false)
	if err != nil {
		return err
	}
	_, warnings, err := a.WriteService(ctx, c, change)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, swarm.ServiceUpdateResponse{Warnings: warnings})
}

func (a *API) removeService(ctx context.Context, c api.ControlClient, _ http.ResponseWriter, r *http.Request) error {
	s, err := cluster.FindService(ctx, c, r.PathValue("id"), false)
	if err != nil {
		return err
	}
	_, _, err = a.WriteService(ctx, c, ServiceChange{Old: s})
	return err
}
