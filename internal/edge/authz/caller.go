package authz

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// Caller identifies the client that makes a request.
type Caller struct {
	// Who names the caller, From its address.
	Who, From string
	Role      users.Role
	// User and Certificate identify a user of the swarm; Scope limits what that user may read and change.
	User, Certificate string
	Scope             users.Scope
	// Identity is the person or job that has signed in as the user, if any.
	Identity string
	// Capped and SelfRenew are those of users.Access.
	Capped, SelfRenew bool
	// Teams are those that the user is a member of.
	Teams []string
	// Task is the ID of a task that calls through its socket. User is then only its name in messages.
	Task string
	// Expires is when the user's certificate or link expires.
	Expires time.Time
	// Deployment is the ID of the deployment that makes the request for the user, if any.
	Deployment string
	// refusal, if not nil, is why all of the caller's requests are denied.
	refusal error
}

// principal returns the caller's identity in the form passed between managers.
func (c Caller) principal() *skepv1.Person {
	return &skepv1.Person{
		Who: strings.ToValidUTF8(c.Who, "?"), Role: c.Role.String(), User: c.User, Certificate: c.Certificate, Task: c.Task,
		Deployment: c.Deployment,
	}
}

type peerKey struct{}

// WithPeer records the identity of a local socket's peer for the requests on that connection.
func WithPeer(ctx context.Context, who string) context.Context {
	return context.WithValue(ctx, peerKey{}, who)
}

// identify returns the caller of a request. Clients of a local socket or of an unauthenticated listener are admins.
func (a *Authorizer) identify(r *http.Request) Caller {
	if c, ok := a.taskOf(r); ok {
		return c
	}
	if who, ok := r.Context().Value(peerKey{}).(string); ok {
		return Caller{Who: who, From: "local", Role: users.Admin}
	}
	if c, ok := a.userOf(r); ok {
		return c
	}
	c := Caller{Who: "anonymous", From: r.RemoteAddr, Role: users.Admin}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		cert := r.TLS.PeerCertificates[0]
		c.Who, c.Role = "cn="+cert.Subject.CommonName, a.roles.Load().RoleOf(cert)
		for _, ou := range cert.Subject.OrganizationalUnit {
			c.Who += " ou=" + ou
		}
	}
	return c
}

type callerKey struct{}

// CallerOf returns the caller of an admitted request.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// Account identifies a caller across connections. Admins share one, since each has access to all that a node stores.
func (c Caller) Account() string {
	switch {
	case c.Role == users.Admin:
		return "admin"
	case c.User != "": // a name may be given to a member of another team later
		return fmt.Sprintf("user %q of %q", c.User, c.Scope.Stacks())
	}
	return fmt.Sprintf("client %q of %q", c.Who, c.Scope.Stacks())
}
