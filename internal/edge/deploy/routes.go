package deploy

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// Routes are the HTTPS routes of a stack that was deployed.
type Routes struct {
	List []*skepv1.RouteInfo
	// Faults say what routers do not serve.
	Faults []string
}

// RoutesOf returns the routes of the services of a stack. If it cannot read them, it returns none.
func RoutesOf(ctx context.Context, api *skepclient.Client, stack *compose.Stack) (d Routes) {
	labels := map[string]map[string]string{} // of the services with routes, by name
	for _, s := range stack.Services {
		if s.Spec.Labels[routes.Label] != "" {
			labels[s.Spec.Name] = s.Spec.Labels
		}
	}
	if len(labels) == 0 {
		return d
	}
	all, _ := api.ListRoutesOfStack(ctx, stack.Name) // the deployment has succeeded all the same
	d.List = slices.DeleteFunc(all.GetRoutes(), func(r *skepv1.RouteInfo) bool { return labels[r.GetService()] == nil })
	for _, fault := range all.GetFaults() {
		service, _, _ := strings.Cut(strings.TrimPrefix(fault, "service "), ":")
		if labels[service] != nil {
			d.Faults = append(d.Faults, fault)
		}
	}
	return d
}
