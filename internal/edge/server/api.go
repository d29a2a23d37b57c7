package server

import (
	"context"
	"crypto/x509"
	"io"
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/edge/ui"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// APIConfig holds the dependencies of a daemon's HTTP API.
type APIConfig struct {
	// Daemon, Swarm, Manager and Log must be set; one value may be the first three.
	Daemon  dockerapi.Daemon
	Swarm   Swarm
	Manager cluster.Manager
	Log     *slog.Logger
	// Roles maps client certificates to roles.
	Roles authz.RoleRules

	// The following may be nil. The routes that need them are then missing, or refuse.
	Local      Local
	Backups    skepapi.Backups
	Users      Users
	Browsers   skepapi.Browsers
	Firewall   skepapi.Firewall
	Importer   skepapi.Importer
	Audit      *audit.Log
	Registerer prometheus.Registerer
	// UI configures the web UI. NewAPI sets its fields API, Needs and Summary.
	UI *ui.Config
}

// Swarm is this node's membership in a swarm.
type Swarm interface {
	dockerapi.Swarm
	skepapi.Membership
}

// Local provides this node's containers and images.
type Local interface {
	dockerapi.Local
	imageresolve.Local
	skepapi.Builder
}

// Users knows the swarm's users.
type Users interface {
	skepapi.Users
	// Identify is that of authz.Config.
	Identify(cert *x509.Certificate) (u authz.User, ok bool)
}

// API is the HTTP API of a daemon: Docker's routes, Skep's own and the web UI, behind one authorization gate.
type API struct {
	*httpapi.Router

	authorizer *authz.Authorizer
	docker     *dockerapi.API
	own        *skepapi.API
}

// NewAPI returns an API with all routes.
func NewAPI(cfg APIConfig) *API {
	access := authz.Config{Manager: cfg.Manager, Roles: cfg.Roles, Audit: cfg.Audit}
	if cfg.Users != nil {
		access.Identify = cfg.Users.Identify
	}
	images := imageresolve.New(cfg.Manager, cfg.Local)
	a := &API{
		authorizer: authz.New(access),
		docker: dockerapi.New(dockerapi.Config{
			Daemon: cfg.Daemon, Swarm: cfg.Swarm, Manager: cfg.Manager, Images: images, Local: cfg.Local, Log: cfg.Log,
		}),
	}
	a.Router = httpapi.NewRouter(httpapi.Config{
		ServerVersion: cfg.Daemon.Facts().Version, Log: cfg.Log, Registerer: cfg.Registerer, Gate: a.gate,
	})
	a.own = &skepapi.API{
		Manager: cfg.Manager, Membership: cfg.Swarm, Images: images, Docker: a, Summary: a.summary,
		Audit: cfg.Audit, Backups: cfg.Backups, Users: cfg.Users, Browsers: cfg.Browsers, Firewall: cfg.Firewall, Builder: cfg.Local,
		Importer: cfg.Importer,
	}
	a.Add(a.docker.Routes()...)
	a.Add(a.own.Routes()...)
	if cfg.UI != nil {
		pages := *cfg.UI
		pages.API, pages.Needs, pages.Summary = a, a.needs, a.summary
		a.Add(ui.New(pages).Routes()...)
	}
	return a
}

// ServeHTTP answers one request.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.Router.ServeHTTP(w, skepapi.WithoutVersion(r))
}

// gate authorizes a request, and notes which version of skep has sent it.
func (a *API) gate(r *http.Request, route *httpapi.Route) (*http.Request, func(int, error), error) {
	r, leave, err := a.authorizer.Gate(r, route)
	if err == nil {
		a.own.OlderClients.Note(r)
	}
	return r, leave, err
}

func (a *API) needs(ctx context.Context, pattern string) string {
	if route := a.Route(pattern); route != nil {
		return authz.Needs(ctx, route)
	}
	return "Needs a node that runs containers"
}

func (a *API) summary(pattern string) string {
	if route := a.Route(pattern); route != nil { // the audit log also names RPCs, and routes of other versions
		return route.Summary
	}
	return ""
}

// ServeAudit serves the audit log to another manager, as the handler of the tunnel skepapi.AuditHandler.
func (a *API) ServeAudit(ctx context.Context, c io.ReadWriter) error { return a.own.ServeAudit(ctx, c) }

// SetRoles replaces the role rules for client certificates, effective from the next request.
func (a *API) SetRoles(rules authz.RoleRules) { a.authorizer.SetRoles(rules) }

// Run does the API's background work until ctx ends.
func (a *API) Run(ctx context.Context) error { return a.docker.Run(ctx) }
