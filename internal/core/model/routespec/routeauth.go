package routespec

import "github.com/skep-dev/skep/api"

// The labels that decide whether a route needs a sign-in. Package routes reads their values.
const (
	RouteLabel            = "skep.https"
	RouteUsersLabel       = RouteLabel + ".users"
	RouteAuthLabel        = RouteLabel + ".auth"
	RouteAuthHeadersLabel = RouteAuthLabel + ".headers"
	RouteAuthPathsLabel   = RouteAuthLabel + ".paths"
)

// LosesAuth reports whether a change of a service's spec leaves a route open that had forward authentication.
func LosesAuth(old, spec *api.ServiceSpec) bool {
	labels := spec.GetAnnotations().GetLabels()
	isOpen := labels[RouteLabel] != "" && labels[RouteAuthLabel] == "" && labels[RouteUsersLabel] == ""
	return isOpen && old.GetAnnotations().GetLabels()[RouteAuthLabel] != ""
}
