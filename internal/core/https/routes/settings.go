package routes

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// Settings returns the record that `skep https enable` writes.
func Settings() store.Setting[*skepv1.HTTPSSettings] {
	return store.Setting[*skepv1.HTTPSSettings]{Kind: model.HTTPSKind, Description: "the settings of the HTTPS router"}
}

// Routing returns a function that reports whether a node runs a router while the swarm has routes. Availability and
// state do not matter: a drained node routes, and a node that is down keeps its addresses.
func Routing(settings *skepv1.HTTPSSettings) func(*api.Node) bool {
	constraints, err := constraint.ParseConstraints(settings.GetConstraints())
	return func(n *api.Node) bool {
		return settings.GetEnabled() && err == nil && routespec.HasRouter(n.GetDescription()) && constraint.MatchAll(constraints, n)
	}
}

// OnErrors returns the value of OnErrorsLabel that applies to a service.
func OnErrors(settings *skepv1.HTTPSSettings, service *api.Service) string {
	return cmp.Or(strings.TrimSpace(service.GetSpec().GetAnnotations().GetLabels()[OnErrorsLabel]), settings.GetOnErrors(), FailOnErrors)
}

// URL returns the URL at which clients reach a route.
func URL(settings *skepv1.HTTPSSettings, r *skepv1.Route) string {
	if port := cmp.Or(settings.GetPublicPort(), settings.GetHttpsPort()); port != 443 {
		return fmt.Sprintf("https://%s:%d%s", r.GetHost(), port, r.GetPath())
	}
	return "https://" + Address(r)
}
