package authz

import (
	"context"
	"net/http"
	"time"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
)

// User is a user of the swarm by a certificate.
type User struct {
	Name string
	// Identity is the person or job that has signed in as the user, if any.
	Identity string
	// Certificate is the certificate's digest, and Ends its expiry.
	Certificate string
	Ends        time.Time
	Access      users.Access
	// Err, if not nil, is why all of the user's requests are denied.
	Err error
}

type sessionKey struct{}

// WithSession returns a context that identifies the user of a browser session.
func WithSession(ctx context.Context, u User) context.Context {
	return context.WithValue(ctx, sessionKey{}, u)
}

type revokedKey struct{}

// LostError says that a caller no longer has the permissions that a request was authorized by.
type LostError struct {
	// Left is what the caller may still do.
	Left users.Access
}

// Error implements error.
func (*LostError) Error() string { return "the permissions of its user have changed" }

// WithRevoked attaches a context that ends when a request is no longer authorized. Its cause is a *LostError, unless the
// manager cannot tell at the moment.
func WithRevoked(ctx, revoked context.Context) context.Context {
	return context.WithValue(ctx, revokedKey{}, revoked)
}

// Revoked returns the context of WithRevoked, or nil if the caller's permissions cannot change.
func Revoked(ctx context.Context) context.Context {
	revoked, _ := ctx.Value(revokedKey{}).(context.Context)
	return revoked
}

func callerOfUser(u User, from string) Caller {
	return Caller{
		Who: users.Who(u.Name, u.Identity), From: from, Role: u.Access.Role, Scope: u.Access.Scope, refusal: u.Err,
		User: u.Name, Certificate: u.Certificate, Expires: u.Ends, Teams: u.Access.Teams, Identity: u.Identity, Capped: u.Access.Capped,
		SelfRenew: u.Access.SelfRenew,
	}
}

type forUsersKey struct{}

// ForUsers returns a handler that serves only the swarm's users.
func ForUsers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), forUsersKey{}, true)))
	})
}

// userOf returns the swarm user who makes a request. On a users-only listener, any other client is returned
// as a caller whose requests are denied.
func (a *Authorizer) userOf(r *http.Request) (c Caller, ok bool) {
	if u, ok := r.Context().Value(sessionKey{}).(User); ok {
		return callerOfUser(u, r.RemoteAddr), true
	}
	c = Caller{Who: "anonymous", From: r.RemoteAddr}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && a.config.Identify != nil {
		cert := r.TLS.PeerCertificates[0]
		if u, ok := a.config.Identify(cert); ok {
			return callerOfUser(u, r.RemoteAddr), true
		}
		c.Who = "cn=" + cert.Subject.CommonName
	}
	if only, _ := r.Context().Value(forUsersKey{}).(bool); !only {
		return Caller{}, false
	}
	c.refusal = model.Errorf(model.Denied, "permission denied: this address serves users of the swarm, and %s presented no user certificate: "+
		"use the docker context that an admin creates with `skep user add`", c.Who)
	return c, true
}
