package dockerapi

import (
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// unsupportedRoutes returns the routes that Docker has and Skep does not. They respond with 501 instead of 404.
func unsupportedRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /containers/{name...}/checkpoints", Role: users.Viewer, Scope: httpapi.Filtered, Handler: httpapi.NotImplemented},
		{Pattern: "POST /containers/{name...}/checkpoints", Role: users.Admin, Handler: httpapi.NotImplemented},
		{Pattern: "DELETE /containers/{name...}/checkpoints/{checkpoint}", Role: users.Admin, Handler: httpapi.NotImplemented},
		{Pattern: "GET /images/{name...}/attestations", Role: users.Viewer, Scope: httpapi.Filtered, Handler: httpapi.NotImplemented},
	}
}
