package routes

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// portsByTask lets old tasks keep their port during an update that changes it. It returns the site's routes without the
// ports on which the tasks differ, and by task ID the port for those routes; zero means the one that the image exposes.
// Routers know one such port for each task. If a task would need two, the routes stay as they are.
func portsByTask(s *store.Snapshot, site Site) ([]*skepv1.Route, map[string]uint32) {
	own := ownRoutes(s, site)
	if own == nil {
		return site.Routes, nil
	}
	list, ports := slices.Clone(site.Routes), map[string]uint32{}
	for i, r := range site.Routes {
		varies := r.GetPort() == 0
		for _, routes := range own {
			varies = varies || portIn(routes, r) != r.GetPort()
		}
		if !varies {
			continue
		}
		list[i] = &skepv1.Route{Host: r.GetHost(), Path: r.GetPath()}
		for id, routes := range own {
			port := portIn(routes, r)
			if other, set := ports[id]; set && other != port {
				return site.Routes, nil
			}
			ports[id] = port
		}
	}
	return list, ports
}

// portIn returns the port that a list of routes has for the host and path of r, or else that of r.
func portIn(routes []*skepv1.Route, r *skepv1.Route) uint32 {
	for _, other := range routes {
		if other.GetHost() == r.GetHost() && other.GetPath() == r.GetPath() {
			return other.GetPort()
		}
	}
	return r.GetPort()
}

// ownRoutes returns by task ID the routes of the newest revision that each task matches, or nil if no task has other
// routes than the site. A task's own labels would not do: they miss the changes that restarted no task.
func ownRoutes(s *store.Snapshot, site Site) map[string][]*skepv1.Route {
	outdated := false
	for t := range s.TasksByService(site.Service.GetId()) {
		outdated = outdated || model.HoldsResources(t) && orch.Dirty(site.Service, t, s.Node(t.GetNodeId()))
	}
	if !outdated { // which saves decoding the revisions
		return nil
	}
	label := func(spec *api.ServiceSpec) string { return spec.GetAnnotations().GetLabels()[Label] }
	revisions := history.Of(s, site.Service.GetId())
	if !slices.ContainsFunc(revisions, func(r history.Revision) bool { return label(r.Spec) != label(site.Service.GetSpec()) }) {
		return nil
	}
	own := map[string][]*skepv1.Route{}
	for t := range s.TasksByService(site.Service.GetId()) {
		if !model.HoldsResources(t) {
			continue
		}
		node := s.Node(t.GetNodeId())
		own[t.GetId()] = site.Routes
		if !orch.Dirty(site.Service, t, node) {
			continue
		}
		if i := slices.IndexFunc(revisions, func(r history.Revision) bool { return !orch.Dirty(&api.Service{Spec: r.Spec}, t, node) }); i >= 0 {
			spec, _ := Parse(revisions[i].Spec.GetAnnotations().GetLabels()) // invalid labels have no routes
			own[t.GetId()] = spec.Routes
		}
	}
	return own
}
