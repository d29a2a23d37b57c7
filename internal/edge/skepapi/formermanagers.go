package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
)

func (a *API) formerManagerEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/former-managers/dismiss", Role: users.Admin, Summary: "dismissed the note about removed manager",
			Doc: "Ends the note about the credentials that a removed manager knew.",
		}, skepv1.NewFormerManagersClient, skepv1.FormerManagersClient.DismissFormerManager,
			func(r *http.Request, req *skepv1.DismissFormerManagerRequest) {
				authz.SetObject(r.Context(), req.GetNode())
			}),
	}
}
