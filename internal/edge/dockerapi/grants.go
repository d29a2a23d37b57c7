package dockerapi

import "strings"

// grant is the access and audit rule of a route.
type grant struct {
	// role is the minimum role required.
	role Role
	// recorded calls are audited when they end; long calls are also audited when they begin.
	recorded, long bool
}

// grants are those of all routes, as "METHOD /pattern". docs/operate/access.md says what the roles
// are for; a test checks this table against the router.
type grants map[string]grant

// of returns the grant of a route; one that is not in the table is for admins alone.
func (g grants) of(route string) grant {
	if found, ok := g[route]; ok {
		return found
	}
	return grant{role: Admin, recorded: true}
}

// viewerRoutes read the state of the swarm and this node. Web UI actions call other routes of this table.
const viewerRoutes = `
	GET /_ping  HEAD /_ping
	GET /info
	GET /version
	GET /events
	GET /system/df
	GET /swarm
	GET /nodes
	GET /nodes/{id}
	GET /services
	GET /services/{id}
	GET /services/{id}/logs
	GET /tasks
	GET /tasks/{id}
	GET /tasks/{id}/logs
	GET /secrets
	GET /secrets/{id}
	GET /configs
	GET /configs/{id}
	GET /networks
	GET /networks/{id...}
	GET /containers/json
	GET /containers/{name...}/json
	GET /containers/{name...}/logs
	GET /containers/{name...}/stats
	GET /containers/{name...}/top
	GET /containers/{name...}/changes
	GET /containers/{name...}/checkpoints
	POST /containers/{name...}/wait
	GET /exec/{id}/json
	GET /images/json
	GET /images/{name...}/json
	GET /images/{name...}/history
	GET /images/{name...}/attestations
	GET /volumes
	GET /volumes/{name...}
	GET /plugins
	GET /plugins/{name...}/json
	GET /skep/v1/explain
	GET /skep/v1/ui/{page}
	GET /skep/v1/ui/live/{page}
	GET /skep/v1/ui/file/{name}
	GET /skep/v1/ui/wrong
	POST /skep/v1/ui/plan
	POST /skep/v1/ui/apply
	GET /skep/v1/load
	GET /skep/v1/ui/load
	GET /skep/v1/logs
	GET /skep/v1/ui/lines
	GET /skep/v1/services/{id}/history
	GET /skep/v1/stacks/{name}/history
	GET /skep/v1/overview
	GET /skep/v1/changes
	POST /skep/v1/nodes/{id}/plan
	GET /skep/v1/consents
	GET /skep/v1/networks/policies
	GET /skep/v1/networks/reach
	GET /skep/v1/whoami
	GET /skep/v1/trust
	GET /skep/v1/limits
	GET /skep/v1/volumes
	GET /skep/v1/policies
`

// operatorRoutes change services and what belongs to them, and ask registries for it.
const operatorRoutes = `
	POST /services/create
	POST /services/{id}/update
	DELETE /services/{id}
	POST /secrets/create
	POST /secrets/{id}/update
	DELETE /secrets/{id}
	POST /skep/v1/secrets/{id}/rotate
	POST /skep/v1/secrets/{id}/rollback
	POST /skep/v1/secrets/{id}/plan
	POST /skep/v1/plan
	POST /skep/v1/services/{id}/return
	POST /skep/v1/services/{id}/pause
	POST /skep/v1/services/{id}/resume
	POST /skep/v1/services/{id}/refresh
	POST /skep/v1/stacks/{name}/return
	POST /skep/v1/volumes/assign
	POST /skep/v1/volumes/release
	POST /skep/v1/volumes/dismiss
	POST /configs/create
	POST /configs/{id}/update
	DELETE /configs/{id}
	POST /networks/create
	POST /networks/prune
	POST /skep/v1/networks/check
	DELETE /networks/{id...}
	POST /auth
	GET /distribution/{name...}/json
	GET /images/search
	GET /skep/v1/trust/check
`

// adminRoutes change the swarm and its nodes, reach into containers, or show keys.
const adminRoutes = `
	POST /swarm/init
	POST /swarm/join
	POST /swarm/leave
	POST /swarm/update
	POST /swarm/unlock
	GET /swarm/unlockkey
	POST /skep/v1/find-manager
	POST /nodes/{id}/update
	DELETE /nodes/{id}
	GET /debug/pprof/{name}
	GET /skep/v1/audit
	POST /skep/v1/consents
	POST /skep/v1/networks/policies
	GET /skep/v1/users
	POST /skep/v1/users
	POST /skep/v1/users/{name}
	POST /skep/v1/users-authority
	POST /skep/v1/users/{name}/renew
	DELETE /skep/v1/users/{name}
	POST /skep/v1/trust
	POST /skep/v1/limits
	DELETE /skep/v1/limits/{name}
	GET /skep/v1/defaults
	POST /skep/v1/defaults
	POST /skep/v1/policies
	GET /skep/v1/tokens
	POST /skep/v1/tokens
	DELETE /skep/v1/tokens/{id}
	GET /skep/v1/registries
	POST /skep/v1/registries
	DELETE /skep/v1/registries/{registry}
	GET /skep/v1/unlocking
	POST /skep/v1/unlocking
	POST /skep/v1/firewall
	POST /skep/v1/backup
	POST /skep/v1/restore
	POST /containers/create
	POST /containers/prune
	POST /containers/{name...}/start
	POST /containers/{name...}/stop
	POST /containers/{name...}/restart
	POST /containers/{name...}/kill
	POST /containers/{name...}/pause
	POST /containers/{name...}/unpause
	POST /containers/{name...}/rename
	POST /containers/{name...}/resize
	POST /containers/{name...}/update
	POST /containers/{name...}/attach
	GET /containers/{name...}/attach/ws
	POST /containers/{name...}/exec
	POST /containers/{name...}/checkpoints
	DELETE /containers/{name...}/checkpoints/{checkpoint}
	DELETE /containers/{name...}
	GET /containers/{name...}/archive
	HEAD /containers/{name...}/archive
	PUT /containers/{name...}/archive
	GET /containers/{name...}/export
	POST /exec/{id}/start
	POST /exec/{id}/resize
	POST /commit
	GET /images/get
	GET /images/{name...}/get
	POST /images/create
	POST /images/load
	POST /images/prune
	POST /images/{name...}/push
	POST /images/{name...}/tag
	DELETE /images/{name...}
	POST /build
	POST /build/cancel
	POST /build/prune
	POST /session
	POST /grpc
	POST /networks/{id...}/connect
	POST /networks/{id...}/disconnect
	POST /volumes/create
	POST /volumes/prune
	PUT /volumes/{name...}
	DELETE /volumes/{name...}
	GET /plugins/privileges
	POST /plugins/pull
	POST /plugins/create
	POST /plugins/{name...}/enable
	POST /plugins/{name...}/disable
	POST /plugins/{name...}/push
	POST /plugins/{name...}/set
	POST /plugins/{name...}/upgrade
	DELETE /plugins/{name...}
`

// newGrants builds the table. Writes and admin-only reads are audited, except terminal
// resizes, which would flood the log.
func newGrants() grants {
	g := grants{}
	for role, routes := range map[Role]string{Viewer: viewerRoutes, Operator: operatorRoutes, Admin: adminRoutes} {
		fields := strings.Fields(routes)
		for i := 0; i+1 < len(fields); i += 2 {
			route := fields[i] + " " + fields[i+1]
			reads := fields[i] == "GET" || fields[i] == "HEAD"
			g[route] = grant{
				role:     role,
				recorded: role == Admin && !strings.HasSuffix(route, "/resize") || role == Operator && !reads,
				long: route == "POST /exec/{id}/start" || route == "POST /containers/{name...}/attach" ||
					route == "GET /containers/{name...}/attach/ws",
			}
		}
	}
	return g
}
