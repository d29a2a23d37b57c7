package store

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Visibility is an access scope: the part of the state that a user may read and modify.
type Visibility interface {
	// Sees reports whether a record is in scope. A record that is out of scope appears not to exist: lookups by ID and
	// by name do not find it.
	Sees(o model.Object) bool
	// Refuse returns an error if a change is not permitted. The old record is in scope, and is nil for a creation;
	// updated is nil for a removal.
	Refuse(old, updated model.Object) error
}

// For returns a view of the same state restricted to a scope. A nil scope is unrestricted.
func (s *Snapshot) For(visibility Visibility) *Snapshot {
	c := *s
	c.visibility = visibility
	return &c
}

// Whole returns the unrestricted state, for swarm-wide checks such as which ports are taken or which services use a
// secret. Callers must check Sees before they reveal a record to a user.
func (s *Snapshot) Whole() *Snapshot {
	if s.visibility == nil {
		return s
	}
	return s.For(nil)
}

// Scoped reports whether the snapshot is restricted to a scope.
func (s *Snapshot) Scoped() bool { return s.visibility != nil }

// Sees reports whether a record is in the snapshot's scope.
func (s *Snapshot) Sees(o model.Object) bool {
	return s.visibility == nil || o != nil && s.visibility.Sees(o)
}

// SeesName reports whether a service of that name would be in the snapshot's scope. It need not exist.
func (s *Snapshot) SeesName(name string) bool {
	return s.Sees(&api.Service{Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: name}}})
}

// As runs fn with the transaction's reads and writes restricted to a scope. Afterwards the transaction is
// unrestricted again.
func (tx *Tx) As(visibility Visibility, fn func(*Tx) error) error {
	tx.head.visibility = visibility
	defer func() { tx.head.visibility = nil }()
	return fn(tx)
}

func (tx *Tx) refuse(old, updated model.Object) error {
	if tx.head.visibility == nil {
		return nil
	}
	return tx.head.visibility.Refuse(old, updated)
}
