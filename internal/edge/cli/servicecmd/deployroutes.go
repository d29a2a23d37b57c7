package servicecmd

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func printRoutes(a *cmdutil.App, stack string, routes deploy.Routes) {
	for _, r := range routes.List {
		a.Infof("route https://%s%s: %s, certificate %s", r.GetHost(), r.GetPath(), cmdutil.RouteTarget(r), r.GetCertificate().GetState())
		if r.GetFailing() {
			a.Infof("warning: most responses of https://%s%s have a status 5xx: see `skep status`", r.GetHost(), r.GetPath())
		}
	}
	if slices.ContainsFunc(routes.List, (*skepv1.RouteInfo).GetMaintenance) {
		a.Infof("stack %s is in maintenance, so visitors get its page: end that with `skep maintenance off %[1]s`", stack)
	}
	for _, fault := range routes.Faults {
		a.Infof("warning: %s", fault)
	}
}
