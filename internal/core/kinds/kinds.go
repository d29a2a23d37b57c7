// Package kinds declares, for every kind of stored record, who owns it, who may read it, whether it is an input of a
// service, and whether a team's list of changes shows it. Scopes, the API for resources and the list of changes apply
// these declarations; tests compare them with the routes and with admission control. The package keeps no state.
package kinds

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// Kind declares one kind of record. No field but inScope may have its zero value.
type Kind struct {
	// Name is the kind of a resource, such as skep.git, or the name of a table, such as service.
	Name    string
	Owner   Owner
	Readers Readers
	Input   Input
	Changes Changes

	// inScope reports whether a resource belongs to a scope. If it is nil, scoped snapshots lack the kind's resources, and
	// handlers read them from the whole state once they have found their owner in the caller's scope.
	inScope func(users.Scope, *api.Resource) bool
}

// Owner is what a record belongs to. Except for Swarm, that determines its stack and its team.
type Owner int

// The owners.
const (
	Swarm Owner = iota + 1
	Stack
	Service
	Volume
	// Namespace is the stack that the record's own name begins with.
	Namespace
)

// Readers are the users to whom the API returns the confidential part of a record, if it is in their scope. That part
// is the fields marked debug_redact, or without such fields the whole record.
type Readers int

// The readers. All but NoUser include admins.
const (
	// Everyone is for records without confidential parts, which both viewers and auditors may read.
	Everyone Readers = iota + 1
	Viewers
	Operators
	Auditors
	Admins
	NoUser
)

// Include reports whether a role is among the readers.
func (r Readers) Include(role users.Role) bool {
	switch r {
	case Everyone:
		return role >= users.Auditor
	case Viewers:
		return role.Includes(users.Viewer)
	case Operators:
		return role.Includes(users.Operator)
	case Auditors:
		return role.Includes(users.Auditor)
	case Admins:
		return role == users.Admin
	default:
		return false
	}
}

// Input says whether a record determines what a service runs or reads. If it does, it names the guard that keeps an
// operator from controlling a service with host access through the record.
type Input int

// The guards of inputs.
const (
	NoInput Input = iota + 1
	// AdminsWrite is for inputs that no operator can change.
	AdminsWrite
	// SpecAdmitted is for inputs that become a spec, which admission control checks with the rights of the user who asks.
	SpecAdmitted
	// ChangeRefused is for inputs that operators cannot change while such a service uses them.
	ChangeRefused
	// AuthorChecked is for inputs that record their author. An admin's deployment refuses an operator's value.
	AuthorChecked
	// WarnedOnly is for inputs that operators control, such as the data of their volumes. Status warns of them.
	WarnedOnly
)

// Changes says whether viewers and operators find the changes to records of their scope in the audit log.
type Changes int

// The values of Changes.
const (
	Listed Changes = iota + 1
	Unlisted
)

// byName has the declarations by name.
var byName = index() //nolint:gochecknoglobals // constant, and needed for each record that a scoped user reads

func index() map[string]Kind {
	m := map[string]Kind{}
	for _, k := range All() {
		m[k.Name] = k
	}
	return m
}

// Named returns the declaration of a kind. For an unknown name it returns the zero value, which is in no scope, has no
// readers and is not listed.
func Named(name string) Kind { return byName[name] }

// InScope reports whether a snapshot that is restricted to a scope has a resource.
func InScope(scope users.Scope, r *api.Resource) bool {
	inScope := Named(r.GetKind()).inScope
	return inScope != nil && inScope(scope, r)
}

// HeldBy reports whether a scope holds the owner of a record, given the name of that stack, service or other object.
func (k Kind) HeldBy(scope users.Scope, owner string) bool {
	switch k.Owner {
	case Stack:
		return holdsServicesOf(scope, owner)
	case Service, Volume, Namespace:
		return scope.Holds(owner)
	default:
		return false
	}
}
