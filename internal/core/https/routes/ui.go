package routes

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// UIOrigin returns the origin at which browsers reach the web UI, or "" if it has no name or HTTPS is disabled.
func UIOrigin(settings *skepv1.HTTPSSettings) string {
	host, port := settings.GetUi().GetHost(), settings.GetHttpsPort()
	if settings.GetPublicPort() != 0 {
		port = settings.GetPublicPort()
	}
	switch {
	case host == "" || !settings.GetEnabled():
		return ""
	case port == 443:
		return "https://" + host
	}
	return fmt.Sprintf("https://%s:%d", host, port)
}

// UIHost returns the name that is reserved for the web UI, or "".
func UIHost(s *store.Snapshot) string { return Settings().Get(s).GetUi().GetHost() }

// ServedUI returns the web UI's name as a host that needs a certificate. ok is false if it is not served.
func ServedUI(settings *skepv1.HTTPSSettings) (c ServedHost, ok bool) {
	if UIOrigin(settings) == "" {
		return ServedHost{}, false
	}
	return ServedHost{Host: settings.GetUi().GetHost(), UI: true}, true
}

// RoutingManagers returns the nodes that serve the web UI if it has a name.
func RoutingManagers(s *store.Snapshot) (managers []*api.Node) {
	routing := Routing(Settings().Get(s))
	for n := range s.Whole().Nodes() {
		if routing(n) && n.GetRole() == api.NodeRole_MANAGER {
			managers = append(managers, n)
		}
	}
	return managers
}

// DeeperName suggests a name for the web UI that no wildcard for the siblings of host covers.
func DeeperName(host string) string {
	label, domain, _ := strings.Cut(host, ".")
	return strings.TrimSuffix(label+".skep."+domain, ".")
}

// checkReserved returns why no service may use a host while the web UI has the name ui, or nil. The key of a wildcard
// is on every routing node, and browsers would send requests for the web UI over its connections.
func checkReserved(ui, host string) error {
	switch {
	case ui == "":
	case host == ui:
		return model.Errorf(model.Exists, "host %s is the name of the web UI: choose another name", host)
	case host == WildcardFor(ui):
		return model.Errorf(model.Exists, "host %s covers %s, the name of the web UI: list the hosts instead, or ask an admin to "+
			"move the web UI to a deeper name (skep ui serve %s)", host, ui, DeeperName(ui))
	}
	return nil
}
