package local

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func (a *API) pluginRoutes() []httpapi.Route {
	routes := []httpapi.Route{
		{Pattern: "POST /plugins/pull", Role: users.Admin, Summary: "installed plugin", Handler: a.installPlugin},
		{Pattern: "POST /plugins/create", Role: users.Admin, Summary: "created plugin", Handler: a.createPlugin},
		{Pattern: "POST /plugins/{name...}/enable", Role: users.Admin, Summary: "enabled plugin", Handler: a.enablePlugin},
		{Pattern: "POST /plugins/{name...}/disable", Role: users.Admin, Summary: "disabled plugin", Handler: a.disablePlugin},
		{Pattern: "POST /plugins/{name...}/push", Role: users.Admin, Summary: "pushed plugin", Handler: a.pushPlugin},
		{Pattern: "POST /plugins/{name...}/set", Role: users.Admin, Summary: "changed plugin", Handler: a.setPlugin},
		{Pattern: "POST /plugins/{name...}/upgrade", Role: users.Admin, Summary: "upgraded plugin", Handler: a.upgradePlugin},
		{Pattern: "DELETE /plugins/{name...}", Role: users.Admin, Summary: "removed plugin", Handler: a.removePlugin},
	}
	if a.cfg.Plugins == nil {
		for i := range routes {
			routes[i].Handler = func(http.ResponseWriter, *http.Request) error { return errNoPlugins() }
		}
	}
	return append(routes,
		httpapi.Route{Pattern: "GET /plugins", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.listPlugins},
		httpapi.Route{Pattern: "GET /plugins/{name...}/json", Role: users.Viewer, Scope: httpapi.Filtered, Handler: a.inspectPlugin},
	)
}

func errNoPlugins() error {
	return model.Errorf(model.Unimplemented, "plugins are not implemented by skep's runtime on this node")
}

// shownPlugin returns a plugin as the caller may see it. Settings often hold credentials, so only admins get them.
func shownPlugin(r *http.Request, p plugin.Plugin) plugin.Plugin {
	if authz.CallerOf(r.Context()).Role != users.Admin {
		p.Settings.Env, p.Settings.Args = []string{}, []string{}
	}
	return p
}

func (a *API) listPlugins(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "capability", "enabled")
	if err != nil {
		return err
	}
	enabled, err := f.Bool("enabled", false)
	if err != nil {
		return err
	}
	var all []plugin.Plugin
	if a.cfg.Plugins != nil {
		all = a.cfg.Plugins.List()
	}
	list := plugin.ListResponse{}
	for _, p := range all {
		capable := slices.ContainsFunc(p.Config.Interface.Types, func(t plugin.CapabilityID) bool { return f.Exact("capability", t.Capability) })
		if (capable || !f.Has("capability")) && (p.Enabled == enabled || !f.Has("enabled")) {
			list = append(list, shownPlugin(r, p))
		}
	}
	return httpapi.WriteJSON(w, http.StatusOK, list)
}

func (a *API) inspectPlugin(w http.ResponseWriter, r *http.Request) error {
	if a.cfg.Plugins == nil { // `docker inspect` asks for every kind of object in turn
		return model.Errorf(model.NotFound, "plugin %q not found", target(r))
	}
	p, err := a.cfg.Plugins.Inspect(target(r))
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, shownPlugin(r, p))
}

// PluginPrivileges returns what a plugin in a registry needs.
func (a *API) PluginPrivileges(ctx context.Context, remote string, auth *registry.AuthConfig) (plugin.Privileges, error) {
	if a.cfg.Plugins == nil {
		return nil, errNoPlugins()
	}
	return a.cfg.Plugins.Privileges(ctx, remote, auth)
}

// pluginSource reads the request of an installation or upgrade, and applies the swarm's signature rules.
func (a *API) pluginSource(w http.ResponseWriter, r *http.Request) (from runtime.PluginSource, err error) {
	from = runtime.PluginSource{Remote: r.URL.Query().Get("remote"), Name: r.URL.Query().Get("name"), Auth: httpapi.RegistryAuth(r)}
	if err := httpapi.ReadJSON(w, r, &from.Privileges); err != nil {
		return from, err
	}
	authz.SetChange(r.Context(), "from "+from.Remote)
	if a.cfg.Trust != nil {
		from.Remote, err = a.cfg.Trust.Pin(r.Context(), from.Remote, from.Auth)
	}
	return from, err
}

func (a *API) installPlugin(w http.ResponseWriter, r *http.Request) error {
	from, err := a.pluginSource(w, r)
	if err != nil {
		return err
	}
	name, err := imagespec.PluginName(cmp.Or(from.Name, from.Remote))
	if err != nil {
		return err
	}
	authz.SetObject(r.Context(), name)
	w.Header().Set("Docker-Plugin-Name", name)
	s := &progressStream{w: w}
	return s.end(a.cfg.Plugins.Install(r.Context(), from, s.progress))
}

func (a *API) upgradePlugin(w http.ResponseWriter, r *http.Request) error {
	from, err := a.pluginSource(w, r)
	if err != nil {
		return err
	}
	s := &progressStream{w: w}
	return s.end(a.cfg.Plugins.Upgrade(r.Context(), target(r), from, s.progress))
}

func (a *API) createPlugin(w http.ResponseWriter, r *http.Request) error {
	name := r.URL.Query().Get("name")
	authz.SetObject(r.Context(), name)
	return done(w, a.cfg.Plugins.Create(r.Context(), name, r.Body))
}

func (a *API) pushPlugin(w http.ResponseWriter, r *http.Request) error {
	s := &progressStream{w: w}
	return s.end(a.cfg.Plugins.Push(r.Context(), target(r), httpapi.RegistryAuth(r), s.progress))
}

func (a *API) setPlugin(w http.ResponseWriter, r *http.Request) error {
	var settings, names []string
	if err := httpapi.ReadJSON(w, r, &settings); err != nil {
		return err
	}
	for _, setting := range settings {
		if name, _, ok := strings.Cut(setting, "="); ok {
			names = append(names, name)
		}
	}
	authz.SetChange(r.Context(), strings.Join(names, ", "))
	return done(w, a.cfg.Plugins.Set(r.Context(), target(r), settings))
}

func (a *API) enablePlugin(w http.ResponseWriter, r *http.Request) error {
	text := r.URL.Query().Get("timeout")
	seconds, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
	if err != nil {
		return model.Errorf(model.Invalid, "timeout %q is not a number of seconds", text)
	}
	if err := a.cfg.Plugins.Enable(r.Context(), target(r), time.Duration(seconds)*time.Second); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusOK)
}

func (a *API) disablePlugin(w http.ResponseWriter, r *http.Request) error {
	if err := a.cfg.Plugins.Disable(r.Context(), target(r), httpapi.Bool(r, "force")); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusOK)
}

func (a *API) removePlugin(w http.ResponseWriter, r *http.Request) error {
	if err := a.cfg.Plugins.Remove(r.Context(), target(r), httpapi.Bool(r, "force")); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusOK)
}
