package authz

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/users"
)

type deploymentKey struct{}

// WithDeployment returns a context whose requests are made for the user who started a deployment. d must come from the
// swarm's state.
func WithDeployment(ctx context.Context, d *skepv1.Deployment) context.Context {
	return context.WithValue(ctx, deploymentKey{}, d)
}

// deployerOf returns the user for whom a deployment makes a request, with that user's current permissions.
func (a *Authorizer) deployerOf(r *http.Request) (c Caller, ok bool) {
	d, ok := r.Context().Value(deploymentKey{}).(*skepv1.Deployment)
	if !ok {
		return Caller{}, false
	}
	p := d.GetPerson()
	c = Caller{
		Who: p.GetWho(), From: d.GetFrom(), User: p.GetUser(), Certificate: p.GetCertificate(), Task: p.GetTask(), deployment: d.GetId(),
		ImagesResolved: d.GetDigest() != "",
	}
	cursor, err := a.config.Manager.Follow()
	if err != nil {
		c.refusal = err
		return c, true
	}
	access, err := users.AccessOf(cursor.Snapshot(), p)
	c.Role, c.Scope, c.Teams, c.refusal = access.Role, access.Scope, access.Teams, err
	return c, true
}
