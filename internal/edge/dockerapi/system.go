package dockerapi

import (
	"io"
	"maps"
	"net/http"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
)

func (a *API) systemRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /_ping", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.ping},
		{Pattern: "HEAD /_ping", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.ping},
		{Pattern: "GET /info", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.info},
		{Pattern: "GET /version", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.version},
		{Pattern: "GET /events", Role: users.Viewer, Auditors: true, Discovery: true, Scope: httpapi.Filtered, Handler: a.events},
		{Pattern: "GET /distribution/{name...}/json", Role: users.Operator, Scope: httpapi.Filtered, Handler: a.distribution},
		{Pattern: "GET /plugins/privileges", Role: users.Admin, Handler: a.pluginPrivileges},
		{Pattern: "GET /debug/pprof/{name}", Role: users.Admin, Handler: a.profile},
	}
}

func (a *API) ping(w http.ResponseWriter, r *http.Request) error {
	h := w.Header()
	h.Set("Cache-Control", "no-cache, no-store, must-revalidate")
	h.Set("Pragma", "no-cache")
	h.Set("Builder-Version", "1")
	status := a.swarm.Status()
	state := string(status.LocalNodeState)
	if state == "active" {
		state += "/worker"
		if status.ControlAvailable {
			state = "active/manager"
		}
	}
	h.Set("Swarm", state)
	h.Set("Content-Type", "text/plain; charset=utf-8")
	if r.Method == http.MethodHead {
		h.Set("Content-Length", "0")
		return httpapi.Empty(w, http.StatusOK)
	}
	_, err := io.WriteString(w, "OK")
	return err
}

// pluginPrivileges falls back to the swarm's registry logins, with which the nodes install the plugin of a service.
func (a *API) pluginPrivileges(w http.ResponseWriter, r *http.Request) error {
	if a.local == nil {
		return httpapi.NotImplemented(w, r)
	}
	remote := r.URL.Query().Get("remote")
	list, err := a.local.PluginPrivileges(r.Context(), remote, a.images.RegistryAuth(r.Context(), imageresolve.RequestOf(r), remote))
	if model.KindOf(err) == model.Denied {
		return httpapi.Errorf(http.StatusUnauthorized, "%v", err) // clients ask for a password then
	}
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, list)
}

// distribution resolves an image reference. Clients call it before they create or update a service, to pin the digest.
func (a *API) distribution(w http.ResponseWriter, r *http.Request) error {
	found, err := a.images.Find(r.Context(), r.PathValue("name"), imageresolve.RequestOf(r))
	if err != nil {
		return err
	}
	// The others are for this daemon.
	found.Descriptor.Annotations = maps.Clone(found.Descriptor.Annotations)
	maps.DeleteFunc(found.Descriptor.Annotations, func(key, _ string) bool { return key != client.OnNodesOnlyAnnotation })
	return httpapi.WriteJSON(w, http.StatusOK, found)
}
