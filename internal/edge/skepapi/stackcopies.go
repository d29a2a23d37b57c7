package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) stackCopyEndpoints() []Endpoint {
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/stack-copies/{name}", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Doc:   "Says of which stack a stack is a copy, and which of its volumes still lack their data. Other stacks have no source.",
			Query: []Param{{"source", String, "For a stack that is no copy yet: describe it as a copy of this one."}},
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.GetStackCopy, func(r *http.Request, req *skepv1.GetStackCopyRequest) {
			req.Stack, req.Source = r.PathValue("name"), r.URL.Query().Get("source")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/stack-copies/{name}", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "copied data into stack", MaxBody: 2 * deployments.MaxBytes, // the specs are in base64
			Doc: "Makes a new stack a copy of another, and starts to restore its missing volumes. `skep deploy --data-from` calls it.",
		}, skepv1.NewVolumeBackupsClient, skepv1.VolumeBackupsClient.CopyStackData, func(r *http.Request, req *skepv1.CopyStackDataRequest) {
			req.Stack = r.PathValue("name")
		}),
	}
}
