package httpapi

import (
	"net/http"
	"strings"

	"github.com/skep-dev/skep/internal/core/access/users"
)

// Route declares an endpoint: how it is addressed, who may call it, how it is audited, and what serves it.
type Route struct {
	// Pattern is the method and the path, as in "GET /services/{id}". "{id}" matches one path segment and "{name...}" one or
	// more, also in the middle of a path. GET does not include HEAD. The audit log names the route by its pattern.
	Pattern string
	// Role is the role that the caller's must include. It must be set, unless the route is public. users.Auditor admits
	// auditors and admins.
	Role users.Role
	// Public opens a route to every client, at a limited rate. Its handler authenticates the caller. Its calls to the leader
	// carry no user, and so have the permissions of the manager.
	Public bool
	// Auditors opens a route for viewers to auditors too. Their responses must contain no environment value, content of a
	// config or output of a container.
	Auditors bool
	// Discovery does the same for the sockets of tasks with skep.api=discovery.
	Discovery bool
	// Scope defines what callers who are limited to some stacks may do.
	Scope Scope
	// Audit defines which calls are written to the audit log. Denied calls always are.
	Audit Audit
	// Summary describes a call in the web UI's audit log, where the object's name follows it: "created service". Refusals
	// name the action by it.
	Summary string
	// Annotate, if not nil, adds to the audit record before the caller is authorized, so that a refusal has the details too.
	// It must leave the body readable.
	Annotate func(r *http.Request)
	// Advice suggests an alternative to callers whose role is too low. The default is to ask an admin.
	Advice string
	// Remote marks a route of one container or exec that managers forward to the node that runs the task.
	Remote bool

	Handler Handler
}

// Scope defines how a route treats a caller who is limited to some stacks.
type Scope int

const (
	// WholeSwarm routes deny such callers.
	WholeSwarm Scope = iota
	// Filtered routes read and change only objects in the caller's scope, or data that has no owner. The leader filters the
	// swarm's state; a handler that reads anything else must filter it itself, see [VisibilityOf].
	Filtered
	// OwnContainers routes operate inside a container. Scoped operators may call them for their own tasks, whatever Role
	// says: they can already run any program with the scope's secrets. A route that names a service instead leaves the
	// scope to the leader, as for Filtered.
	OwnContainers
)

// Audit defines which calls of a route are written to the audit log.
type Audit int

const (
	// AuditChanges records every call of a route for admins or auditors or with a summary, and the writes of a route for
	// operators.
	AuditChanges Audit = iota
	// AuditSession also records the start of a call, because it may last for hours.
	AuditSession
	// AuditNothing is for calls that would flood the log.
	AuditNothing
)

// Method returns the HTTP method of the pattern.
func (r *Route) Method() string {
	method, _, _ := strings.Cut(r.Pattern, " ")
	return method
}

// Path returns the path of the pattern.
func (r *Route) Path() string {
	_, path, _ := strings.Cut(r.Pattern, " ")
	return path
}

// Audited reports whether calls that are not denied are written to the audit log.
func (r *Route) Audited() bool {
	reads := r.Method() == http.MethodGet || r.Method() == http.MethodHead
	changes := !reads && r.Role == users.Operator
	return r.Audit != AuditNothing && (r.Role == users.Admin || r.Role == users.Auditor || r.Summary != "" || changes)
}
