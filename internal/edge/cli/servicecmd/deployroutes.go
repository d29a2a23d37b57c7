package servicecmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// deployedRoutes are the HTTPS routes of a stack that was deployed.
type deployedRoutes struct {
	list []*skepv1.RouteInfo
	// faults say what routers do not serve. refusals are those of services with forward authentication, whose tasks run
	// although no request reaches them.
	faults   []string
	refusals []error
}

func routesOf(ctx context.Context, api *skepclient.Client, stack *compose.Stack) (d deployedRoutes) {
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
	d.list = slices.DeleteFunc(all.GetRoutes(), func(r *skepv1.RouteInfo) bool { return labels[r.GetService()] == nil })
	for _, fault := range all.GetFaults() {
		service, _, _ := strings.Cut(strings.TrimPrefix(fault, "service "), ":")
		if labels[service] != nil {
			d.faults = append(d.faults, fault)
		}
		if labels[service][routes.AuthLabel] != "" {
			d.refusals = append(d.refusals, errors.New(fault))
		}
	}
	return d
}

func (d deployedRoutes) print(a *cmdutil.App) {
	for _, r := range d.list {
		a.Infof("route https://%s%s: %s, certificate %s", r.GetHost(), r.GetPath(), cmdutil.RouteTarget(r), r.GetCertificate().GetState())
		if r.GetFailing() {
			a.Infof("warning: most responses of https://%s%s have a status 5xx: see `skep status`", r.GetHost(), r.GetPath())
		}
	}
	for _, fault := range d.faults {
		a.Infof("warning: %s", fault)
	}
}
