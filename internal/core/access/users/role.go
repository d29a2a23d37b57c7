package users

// Role is a set of permissions. Viewer, Operator and Admin each include the previous one. Auditor is not on that ladder:
// it reads what only admins read, but less of the applications than a viewer. Use Includes to check a permission.
type Role int

// The roles. Auditor is below Viewer, so that a comparison never grants an auditor what a viewer may do.
const (
	NoRole Role = iota
	// Discovery reads services, tasks, networks and nodes, redacted as for an auditor. Only the sockets of tasks have it.
	Discovery
	// Auditor reads the audit log and all settings, but no environment values, configs, secrets or logs.
	Auditor
	// Viewer reads objects, redacted as for an auditor, and logs.
	Viewer
	// Operator changes services, networks, secrets and configs of the swarm.
	Operator
	// Admin has full access, which is equivalent to root on every node.
	Admin
)

// ReadsValues reports whether r may read the values of variables, commands and the contents of configs.
func (r Role) ReadsValues() bool { return r.Includes(Operator) }

// Includes reports whether r has all permissions of other.
func (r Role) Includes(other Role) bool {
	if other == Auditor {
		return r == Auditor || r == Admin
	}
	return r >= other
}

// String returns the role's name.
func (r Role) String() string {
	switch r {
	case NoRole:
		return "none"
	case Discovery:
		return "discovery"
	case Auditor:
		return "auditor"
	case Viewer:
		return "viewer"
	case Operator:
		return "operator"
	case Admin:
		return "admin"
	}
	return "unknown"
}

// RoleNamed returns the role of a name that users can have; ok is false if there is none.
func RoleNamed(name string) (r Role, ok bool) {
	for r := NoRole; r <= Admin; r++ {
		if r.String() == name && r != Discovery {
			return r, true
		}
	}
	return NoRole, false
}
