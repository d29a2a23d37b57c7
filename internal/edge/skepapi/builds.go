package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/buildcontext"
)

// Builder builds this node's images.
type Builder interface {
	// BuildFiles lists the digests of the files of a build context that are kept under a key.
	BuildFiles(key string) []string
}

func (a *API) buildFilesEndpoint() Endpoint {
	return handle(Endpoint{
		Pattern: "GET /skep/v1/build/files", Role: users.Operator, Scope: httpapi.Filtered, AnyNode: true,
		Doc:   "Lists the SHA-256 digests of the files that this node has kept from the caller's last build with a key.",
		Query: []Param{{"key", String, "What followed `" + buildcontext.BuildIDPrefix + "` in the `buildid` of that build."}},
	}, func(r *http.Request, _ *noBody) ([]string, error) {
		if a.Builder == nil {
			return nil, model.Errorf(model.Unimplemented, "this node builds no images")
		}
		return a.Builder.BuildFiles(buildcontext.KeyOf(authz.CallerOf(r.Context()).Account(), r.URL.Query().Get("key"))), nil
	})
}
