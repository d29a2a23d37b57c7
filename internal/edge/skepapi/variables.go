package skepapi

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) variableEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/variables", Role: users.Operator, Scope: httpapi.Filtered, Summary: "read the variables of",
			Doc: "Returns the variables that are stored for the compose files of stacks, with their values.",
			Query: []Param{
				{"stack", String, "Only this stack."},
				{"deployment", Boolean, "Adds what a deployment needs to apply them, such as the environments of the services."},
			},
		}, skepv1.NewVariablesClient, skepv1.VariablesClient.ListVariables, func(r *http.Request, req *skepv1.ListVariablesRequest) {
			req.Stack, req.ForDeployment = r.URL.Query().Get("stack"), httpapi.Bool(r, "deployment")
			authz.SetObject(r.Context(), cmp.Or(req.GetStack(), "all stacks"))
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/variables/{name}", Role: users.Operator, Scope: httpapi.Filtered, MaxBody: largeBody,
			Summary: "changed the variables of stack",
			Doc:     "Sets and removes variables of a stack, or rolls them back to their previous values.",
		}, skepv1.NewVariablesClient, skepv1.VariablesClient.SetVariables, func(r *http.Request, req *skepv1.SetVariablesRequest) {
			req.Stack = r.PathValue("name")
			change := fmt.Sprintf("%d set, %d removed", len(req.GetSet()), len(req.GetRemove()))
			if n := len(req.GetRestore()); n > 0 {
				change += fmt.Sprintf(", %d restored", n)
			}
			authz.SetChange(r.Context(), change)
		}),
	}
}
