package rollback

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
)

// keepGuardedRoutes handles the routes that a step takes from its service, if another would then serve them with weaker
// guards. A service that only gets its former name takes its guards along. Otherwise the routes stay where they are.
func (sc *scope) keepGuardedRoutes(p *Plan, step *Step) {
	now := routesOf(step.Service.GetSpec())
	if !step.Writes || compareGuards(routes.Spec{}, now) == (weakerGuards{}) {
		return
	}
	lost := slices.DeleteFunc(slices.Clone(now.Routes), func(r *skepv1.Route) bool { return serves(routesOf(step.Spec), r) })
	if len(lost) == 0 {
		return
	}
	for _, heir := range sc.withOtherServices(p) {
		then := routesOf(heir.Spec)
		getsRoute := slices.ContainsFunc(lost, func(r *skepv1.Route) bool { return serves(then, r) })
		switch {
		case !getsRoute || compareGuards(then, now) == (weakerGuards{}):
		case step.Spec == nil && heir.Service == nil && len(heir.Kept) == 0:
			sc.edit(p, heir, func(k keeper) { k.keepGuards(step.Service.GetSpec()) })
		default:
			keepRoutesOf(p, step, "service "+heir.Name+" would let more clients into its routes")
			return
		}
	}
}

// keepRoutesOf keeps a service, and those that would get one of its routes.
func keepRoutesOf(p *Plan, step *Step, reason string) {
	p.keepUnlessAccepted(step, reason)
	var addresses []string
	for _, r := range routesOf(step.Spec).Routes {
		addresses = append(addresses, routes.Address(r))
	}
	for _, other := range p.Steps {
		getsRoute := slices.ContainsFunc(routesOf(other.Spec).Routes, func(r *skepv1.Route) bool {
			return slices.Contains(addresses, routes.Address(r))
		})
		if other.Writes && getsRoute {
			keepRoutesOf(p, other, "service "+step.Name+" keeps one of its routes")
		}
	}
}

// withOtherServices returns the steps of a plan, and one that changes nothing for each other service.
func (sc *scope) withOtherServices(p *Plan) []*Step {
	list := slices.Clone(p.Steps)
	for service := range sc.s.Services() {
		if !slices.ContainsFunc(p.Steps, func(step *Step) bool { return step.Service.GetId() == service.GetId() }) {
			list = append(list, &Step{Name: model.NameOf(service), Service: service, Spec: service.GetSpec()})
		}
	}
	return list
}

// serves reports whether a service would get the requests of a route that no other service has.
func serves(service routes.Spec, r *skepv1.Route) bool {
	return slices.ContainsFunc(service.Routes, func(own *skepv1.Route) bool {
		hasHost := own.GetHost() == r.GetHost() || own.GetHost() == routes.WildcardFor(r.GetHost())
		return hasHost && covers([]string{own.GetPath()}, []string{r.GetPath()})
	})
}
