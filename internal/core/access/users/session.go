package users

import (
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Sessions declares the records of sign-ins, by SessionKey. They are not part of the user's record, because a change of
// that makes the leader reconsider all services, routes and network policies.
func Sessions() store.Collection[*skepv1.SignInSession] {
	return store.Collection[*skepv1.SignInSession]{Kind: model.SessionKind, Description: "the certificates issued by skep login"}
}

// SessionKey returns the key of the session with a certificate's digest in an epoch.
func SessionKey(epoch, digest string) string { return epoch + "/" + digest }

// SessionOf returns the user's session with a certificate's digest, or nil if there is none or it has been revoked.
func SessionOf(s *store.Snapshot, u *skepv1.User, digest string) *skepv1.SignInSession {
	if u.GetSso() == nil {
		return nil
	}
	return Sessions().Get(s.Whole(), SessionKey(u.GetSessionEpoch(), digest))
}

// Who names a user in the audit log and the history. identity is the person or job that has signed in, if any.
func Who(user, identity string) string {
	if identity == "" {
		return "user " + user
	}
	return "user " + user + " (" + identity + ")"
}

// IsWho reports whether a name in the audit log is a result of Who for a user.
func IsWho(who, user string) bool {
	name, _, _ := strings.Cut(who, " (")
	return strings.EqualFold(name, Who(user, ""))
}
