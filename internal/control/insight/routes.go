package insight

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListRoutes lists the HTTPS routes in the caller's scope.
func (i *Server) ListRoutes(ctx context.Context, req *skepv1.ListRoutesRequest) (*skepv1.ListRoutesResponse, error) {
	s, err := i.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	in := health.Input{State: s, Observed: i.Observations()}
	if req.GetStack() != "" {
		return health.RoutesOfStack(in, req.GetStack(), i.now()), nil
	}
	return health.Routes(in, i.now()), nil
}

// ExplainRoute explains how the HTTPS router serves a URL.
func (i *Server) ExplainRoute(ctx context.Context, req *skepv1.ExplainRouteRequest) (*skepv1.ExplainRouteResponse, error) {
	host, path, err := routes.ParseURL(req.GetUrl())
	if err != nil {
		return nil, wire.ToStatus(model.Invalidf("%v", err))
	}
	s, err := i.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return health.ExplainRoute(health.Input{State: s, Observed: i.Observations()}, host, path, i.now()), nil
}

// routeNotes lists the HTTPS routes of a service, and why others are not served.
func routeNotes(s *store.Snapshot, service *api.Service) []string {
	var notes []string
	for _, site := range routes.SitesOf(s, service) {
		for _, f := range site.Faults {
			notes = append(notes, f.Err.Error())
		}
		for _, r := range site.Routes {
			notes = append(notes, "it has a route: see `skep explain https://"+routes.Address(r)+"`")
		}
	}
	return notes
}
