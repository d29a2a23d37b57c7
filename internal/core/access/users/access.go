package users

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Access is a caller's permissions: a role and the scope in which it applies.
type Access struct {
	Role  Role
	Scope Scope
	// Teams are the teams that the caller is a member of. Scope includes their stacks.
	Teams []string
	// Capped is set for an admin at the web UI's public name, whose Role is Operator.
	Capped bool
	// SelfRenew is set for a user whom an admin has allowed to renew a certificate.
	SelfRenew bool
}

// AccessOf returns a caller's permissions according to s. Inside a write, pass the transaction's snapshot. A nil p is
// a node acting on its own behalf, or a manager that forwards no identity, and has full access. AccessOf returns a
// Denied error if the user has been removed or the certificate has been revoked.
func AccessOf(s *store.Snapshot, p *skepv1.Person) (Access, error) {
	if p == nil {
		return Access{Role: Admin}, nil
	}
	if p.GetTask() != "" {
		return accessOfTask(s, p.GetTask())
	}
	if p.GetUser() == "" {
		role, _ := RoleNamed(p.GetRole())
		return Access{Role: role}, nil
	}
	access, _, err := Identify(s, p)
	return access, err
}

// Identify is AccessOf for a user of the swarm. It also returns the person or job that has signed in as that user, if any.
func Identify(s *store.Snapshot, p *skepv1.Person) (_ Access, identity string, _ error) {
	u := Find(s, p.GetUser())
	if u == nil {
		return Access{}, "", model.Errorf(model.Denied,
			"user %s was removed from this swarm: ask an admin for a new file (skep user add %s)", p.GetUser(), p.GetUser())
	}
	session := SessionOf(s, u, p.GetCertificate())
	if u.GetSso() != nil && session == nil {
		return Access{}, "", model.Errorf(model.Denied,
			"this certificate of user %s was revoked: sign in again with `skep login FILE`", u.GetName())
	}
	if u.GetSso() == nil && CertificateOf(u, p.GetCertificate()) == nil {
		return Access{}, "", model.Errorf(model.Denied,
			"this certificate of user %s was withdrawn: ask an admin for a new file (skep user renew %s)", u.GetName(), u.GetName())
	}
	role, _ := RoleNamed(u.GetRole())
	stacks := StacksOf(s.Policy(), u)
	if len(stacks) == 0 && len(u.GetTeams()) > 0 { // an empty scope would be the whole swarm
		return Access{}, "", model.Errorf(model.Denied, "the teams of user %s do not exist: ask an admin (skep user set %[1]s)", u.GetName())
	}
	access := Access{Role: role, Scope: ScopeIn(s, stacks), Teams: u.GetTeams(), SelfRenew: u.GetSelfRenew()}
	isPublic := session.GetBrowser() || CertificateOf(u, p.GetCertificate()).GetPublic()
	if isPublic && role == Admin {
		access.Role, access.Capped = Operator, true
	}
	return access, session.GetIdentity(), nil
}

// CertificateOf returns the stored record of the user's certificate with a digest, or nil if the user has none.
func CertificateOf(u *skepv1.User, digest string) *skepv1.UserCertificate {
	for _, c := range u.GetCertificates() {
		if c.GetDigest() == digest && digest != "" {
			return c
		}
	}
	return nil
}

// NeedsAdmin returns the error for a caller with a lower role who asks for something that only admins may have.
func NeedsAdmin(who string, role Role, what string) error {
	return model.Errorf(model.Denied, "permission denied: %s has the role %s, but %s needs the role admin", who, role, what)
}
