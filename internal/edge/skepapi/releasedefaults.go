package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) releaseDefaultsEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/release-defaults", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Says which release's defaults the swarm has.",
			Query: []Param{{"details", Boolean, "Also list the newest defaults, and the opt-ins of earlier releases that the swarm lacks."}},
		}, skepv1.NewReleaseDefaultsClient, skepv1.ReleaseDefaultsClient.GetDefaultsRelease,
			func(r *http.Request, req *skepv1.GetDefaultsReleaseRequest) { req.Details = httpapi.Bool(r, "details") }),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/release-defaults", Role: users.Admin, Summary: "set the defaults of a release",
			Doc: "Gives the swarm the defaults of a release. Its stacks get them with their next deployments.",
		}, skepv1.NewReleaseDefaultsClient, skepv1.ReleaseDefaultsClient.SetDefaultsRelease,
			func(r *http.Request, req *skepv1.DefaultsRelease) { authz.SetObject(r, req.GetRelease()) }),
	}
}
