package servicecmd

import (
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func printRoutes(a *cmdutil.App, routes deploy.Routes) {
	for _, r := range routes.List {
		a.Infof("route https://%s%s: %s, certificate %s", r.GetHost(), r.GetPath(), cmdutil.RouteTarget(r), r.GetCertificate().GetState())
		if r.GetFailing() {
			a.Infof("warning: most responses of https://%s%s have a status 5xx: see `skep status`", r.GetHost(), r.GetPath())
		}
	}
	for _, fault := range routes.Faults {
		a.Infof("warning: %s", fault)
	}
}
