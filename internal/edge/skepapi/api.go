package skepapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/imageresolve"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// API serves Skep's own endpoints of one daemon. Apart from OlderClients, it has no state.
type API struct {
	// Manager, Membership and Images must be set.
	Manager    cluster.Manager
	Membership Membership
	Images     *imageresolve.Resolver
	// Docker is the daemon's whole API, by which an endpoint inspects containers on other nodes.
	Docker http.Handler
	// Summary returns the audit summary of any route of that API, or "".
	Summary func(pattern string) string
	// OlderClients must be told of all requests, also those for Docker's API.
	OlderClients OlderClients
	// The following may be nil. Their endpoints then refuse.
	Audit    *audit.Log
	Backups  Backups
	Users    Users
	Browsers Browsers
	Firewall Firewall
	Builder  Builder
	Importer Importer
}

// Membership is this node's membership in a swarm.
type Membership interface {
	// Status is the local part of `docker info`'s swarm block. It never blocks.
	Status() swarm.Info
	// FindManager gives this node the address of a manager of its swarm and returns that manager's node ID.
	FindManager(ctx context.Context, addr string) (nodeID string, err error)
}

// Section is a group of endpoints in the API reference.
type Section struct {
	Title     string
	Endpoints []Endpoint
}

// Sections returns all endpoints, by subject.
func (a *API) Sections() []Section {
	return []Section{
		{"Status and logs", slices.Concat(a.statusEndpoints(), a.eventEndpoints())},
		{"Notifications", a.notificationEndpoints()},
		{"Deployments and rollbacks", slices.Concat(a.planEndpoints(), a.deploymentEndpoints(), a.historyEndpoints())},
		{"Git and variables", slices.Concat(a.gitEndpoints(), a.variableEndpoints())},
		{"Jobs", a.jobEndpoints()},
		{"Secrets", a.secretEndpoints()},
		{"Volumes", slices.Concat(a.volumeEndpoints(), a.transferEndpoints(), a.volumeBackupEndpoints(), a.stackDataEndpoints(),
			a.volumeFileEndpoints())},
		{"Imports from Docker Engine", a.importEndpoints()},
		{"Project files", a.projectVolumeEndpoints()},
		{"Removing stacks", a.stackContentsEndpoints()},
		{"Imported projects", a.importedProjectEndpoints()},
		{"Copies of stacks", a.stackCopyEndpoints()},
		{"Networks", a.networkEndpoints()},
		{"HTTPS", slices.Concat(a.httpsEndpoints(), a.routeEndpoints())},
		{"Teams, policies and quotas", slices.Concat(a.teamEndpoints(), a.policyEndpoints())},
		{"Images and registries", a.imageEndpoints()},
		{"Users", a.userEndpoints()},
		{"Single sign-on", a.signInEndpoints()},
		{"Audit log", a.auditEndpoints()},
		{"Nodes", slices.Concat(a.nodeEndpoints(), a.formerManagerEndpoints(), a.diskEndpoints())},
		{"Drains, rebalancing and canaries", a.moveEndpoints()},
		{"Backups", a.backupEndpoints()},
	}
}

// Routes returns the routes of all endpoints.
func (a *API) Routes() []httpapi.Route {
	var routes []httpapi.Route
	for _, section := range a.Sections() {
		for _, e := range section.Endpoints {
			routes = append(routes, httpapi.Route{
				Pattern: e.Pattern, Role: e.Role, Public: e.Public, Auditors: e.Auditors, Scope: e.Scope, Audit: e.Audit, Summary: e.Summary,
				Handler: a.checkingVersions(e),
			})
		}
	}
	return routes
}
