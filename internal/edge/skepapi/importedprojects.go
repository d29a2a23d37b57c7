package skepapi

import (
	"fmt"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) importedProjectEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/imported-projects/{name}", Role: users.Operator, Scope: httpapi.Filtered,
			Doc: "Returns the compose files, env files and profiles that an imported stack remembers. Other stacks have no files.",
		}, skepv1.NewImportedProjectsClient, skepv1.ImportedProjectsClient.GetImportedProject,
			func(r *http.Request, req *skepv1.GetImportedProjectRequest) { req.Stack = r.PathValue("name") }),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/imported-projects/{name}", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "recorded the compose files of stack",
			Doc:     "Replaces them. Without files, the stack no longer counts as imported. `skep import` and `skep deploy` call it.",
		}, skepv1.NewImportedProjectsClient, skepv1.ImportedProjectsClient.SetImportedProject,
			func(r *http.Request, req *skepv1.ImportedProject) {
				req.Stack = r.PathValue("name")
				authz.SetChange(r.Context(), fmt.Sprintf("%d files, %d env files", len(req.GetFiles()), len(req.GetEnvFiles())))
			}),
	}
}
