package dockerapi

import "strings"

// scopeRule defines how a route treats a caller who is limited to some stacks.
type scopeRule int

const (
	// refused routes are for users of the whole swarm.
	refused scopeRule = iota
	// kept routes return only objects in the scope, or data that has no owner.
	kept
	// entered routes operate inside task containers in the scope. Scoped operators may call them; unscoped
	// callers must be admins.
	entered
)

// keptRoutes let scoped callers read and change objects in their scope. Most are served from the swarm's state,
// which the leader and scoped filter by scope; single-container routes look the container up there; routes for a
// node's containers, volumes and images filter the engine through httpapi.VisibilityOf.
const keptRoutes = `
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
	POST /skep/v1/services/{id}/return
	POST /skep/v1/services/{id}/pause
	POST /skep/v1/services/{id}/resume
	POST /skep/v1/services/{id}/refresh
	GET /skep/v1/stacks/{name}/history
	POST /skep/v1/stacks/{name}/return
	POST /skep/v1/volumes/assign
	POST /skep/v1/volumes/release
	POST /skep/v1/volumes/dismiss
	GET /skep/v1/overview
	GET /skep/v1/changes
	POST /skep/v1/nodes/{id}/plan
	GET /skep/v1/consents
	GET /skep/v1/policies
	GET /skep/v1/limits
	GET /skep/v1/volumes
	GET /skep/v1/whoami
	GET /skep/v1/trust
	GET /skep/v1/trust/check
	GET /skep/v1/networks/policies
	GET /skep/v1/networks/reach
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
	POST /configs/create
	POST /configs/{id}/update
	DELETE /configs/{id}
	POST /networks/create
	POST /networks/prune
	DELETE /networks/{id...}
	POST /auth
	GET /distribution/{name...}/json
	GET /images/search
`

// enteredRoutes reach into containers. An operator who can run any program with any of the scope's secrets gains
// no privileges from them, unless an admin gave the container more, which admitEntry checks.
const enteredRoutes = `
	POST /containers/{name...}/attach
	GET /containers/{name...}/attach/ws
	POST /containers/{name...}/exec
	POST /containers/{name...}/resize
	GET /containers/{name...}/archive
	HEAD /containers/{name...}/archive
	PUT /containers/{name...}/archive
	POST /exec/{id}/start
	POST /exec/{id}/resize
`

// wholeRoutes are refused to callers with a scope, though their role would do. So are all routes for admins, and
// those without a line here: TestEveryRouteKnowsScopes names them.
const wholeRoutes = `
	POST /skep/v1/networks/check
`

// newScopeRules reads the lists above.
func newScopeRules() map[string]scopeRule {
	out := map[string]scopeRule{}
	for r, routes := range map[scopeRule]string{refused: wholeRoutes, kept: keptRoutes, entered: enteredRoutes} {
		fields := strings.Fields(routes)
		for i := 0; i+1 < len(fields); i += 2 {
			out[fields[i]+" "+fields[i+1]] = r
		}
	}
	return out
}
