package skepapi

import (
	"net/http"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// contentsTimeout covers the nodes' measurement of the volumes.
const contentsTimeout = 90 * time.Second

func (a *API) stackContentsEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/stacks/{name}/contents", Role: users.Operator, Scope: httpapi.Filtered, Timeout: contentsTimeout,
			Doc:   "Lists what outlives the services of a stack, which may have been removed.",
			Query: []Param{{"volumes", Boolean, "Also list its volumes. That fails if one of their nodes is down."}},
		}, skepv1.NewStacksClient, skepv1.StacksClient.GetStackContents, func(r *http.Request, req *skepv1.GetStackContentsRequest) {
			req.Stack, req.Volumes = r.PathValue("name"), httpapi.Bool(r, "volumes")
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/stacks/{name}/contents", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "deleted the variables and records of stack",
			Doc:     "Deletes the variables and the other records of a stack without services, as the last step of `skep rm --purge`.",
		}, skepv1.NewStacksClient, skepv1.StacksClient.ForgetStack,
			func(r *http.Request, req *skepv1.ForgetStackRequest) { req.Stack = r.PathValue("name") }),
	}
}
