package store

import "github.com/skep-dev/skep/core/model"

// Sight is an access scope: the part of the state that a user may read and modify.
type Sight interface {
	// Sees reports whether a record is in scope. A record that is out of scope appears not to exist: lookups by ID and
	// by name do not find it.
	Sees(o model.Object) bool
	// Refuse returns an error if a change is not permitted. The old record is in scope, and is nil for a creation;
	// updated is nil for a removal.
	Refuse(old, updated model.Object) error
}

// For returns a view of the same state restricted to a scope. A nil scope is unrestricted.
func (s *Snapshot) For(sight Sight) *Snapshot {
	c := *s
	c.sight = sight
	return &c
}

// Whole returns the unrestricted state, for swarm-wide checks such as which ports are taken or which services use a
// secret. Callers must check Sees before they reveal a record to a user.
func (s *Snapshot) Whole() *Snapshot {
	if s.sight == nil {
		return s
	}
	return s.For(nil)
}

// Sees reports whether a record is in the snapshot's scope.
func (s *Snapshot) Sees(o model.Object) bool { return s.sight == nil || o != nil && s.sight.Sees(o) }

// As runs fn with the transaction's reads and writes restricted to a scope. Afterwards the transaction is
// unrestricted again.
func (tx *Tx) As(sight Sight, fn func(*Tx) error) error {
	tx.head.sight = sight
	defer func() { tx.head.sight = nil }()
	return fn(tx)
}

func (tx *Tx) refuse(old, updated model.Object) error {
	if tx.head.sight == nil {
		return nil
	}
	return tx.head.sight.Refuse(old, updated)
}
