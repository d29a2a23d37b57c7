package model

import (
	"errors"
	"fmt"
)

// Kind says what the caller of a failed operation may do about it.
type Kind int

// The kinds of errors.
const (
	// Internal is a fault in the program or its host. It is also the kind of every error that is not an *Error.
	Internal Kind = iota
	// Invalid means that the request can never succeed as it is.
	Invalid
	// Precondition means that the request is well formed but the state forbids it.
	Precondition
	// NotFound means that the object does not exist.
	NotFound
	// Exists means that another object has the name or id.
	Exists
	// Conflict means that the caller acted on stale state: read again and retry.
	Conflict
	// Denied means that the caller may not do this.
	Denied
	// Exhausted means that a limit or pool is used up.
	Exhausted
	// Unavailable means that the request cannot be served at the moment: retry later.
	Unavailable
	// Unimplemented means that Skep does not support the operation.
	Unimplemented
)

// Error is an error of a known kind.
type Error struct {
	Kind Kind
	// Text is a human-readable message that names the object and says what to do.
	Text string
	// Err is the cause and may be nil.
	Err error
}

// Error returns the text, followed by the cause if there is one.
func (e *Error) Error() string {
	switch {
	case e.Err == nil:
		return e.Text
	case e.Text == "":
		return e.Err.Error()
	default:
		return e.Text + ": " + e.Err.Error()
	}
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports whether target is an *Error of the same kind with the same text or none.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Kind == e.Kind && (t.Text == "" || t.Text == e.Text)
}

// Errorf returns an error of the given kind. A %w verb sets the cause.
func Errorf(kind Kind, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if errors.Unwrap(err) != nil {
		return &Error{Kind: kind, Err: err}
	}
	return &Error{Kind: kind, Text: err.Error()}
}

// Wrap gives err a kind and says what was attempted. It returns nil for a nil err.
func Wrap(kind Kind, err error, attempted string) error {
	if err == nil {
		return nil
	}
	return &Error{Kind: kind, Text: attempted, Err: err}
}

// KindOf returns the kind of the outermost *Error in err's chain, Internal without one.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return Internal
}

// ErrSequence is the conflict that Docker clients look for by its text.
var ErrSequence = &Error{Kind: Conflict, Text: "update out of sequence"}

// ErrUnconfirmed is returned for a read that was not executed because a quorum of managers did not confirm the
// leadership of the manager that received it. The read may be retried on another manager. So may a write that gets it
// from a leader whose state awaits a migration.
var ErrUnconfirmed = &Error{
	Kind: Unavailable,
	Text: "A majority of managers does not confirm that the one which was asked still leads the swarm. " +
		"Make sure more than half of the managers are online.",
}

// ErrNoLeader is returned for every write while the swarm has no leader.
var ErrNoLeader = &Error{
	Kind: Unavailable,
	Text: "The swarm does not have a leader. It's possible that too few managers are online. " +
		"Make sure more than half of the managers are online.",
}

// Invalidf returns an error of the kind Invalid.
func Invalidf(format string, args ...any) error {
	return Errorf(Invalid, format, args...)
}

// NotFoundError returns the error for a missing object, in Docker's wording.
func NotFoundError(what, id string) error {
	return Errorf(NotFound, "%s %s not found", what, id)
}
