package authz

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Act calls do for the user who started a deployment, with that user's current permissions. It authorizes and audits the
// call like a request of that user for a route about an object. d must come from the swarm's state.
func (a *Authorizer) Act(
	ctx context.Context, d *skepv1.Deployment, route *httpapi.Route, object string, do func(context.Context) error,
) error {
	ctx, err := a.begin(ctx, a.deployerOf(d), route, object)
	if err := a.admit(ctx, route, err); err != nil {
		return err
	}
	if err := do(ctx); err != nil {
		a.finish(ctx, route, httpapi.StatusOf(err), err, "")
		return err
	}
	a.finish(ctx, route, http.StatusOK, nil, "")
	return nil
}

func (a *Authorizer) deployerOf(d *skepv1.Deployment) Caller {
	p := d.GetPerson()
	c := Caller{Who: p.GetWho(), From: d.GetFrom(), User: p.GetUser(), Certificate: p.GetCertificate(), Task: p.GetTask()}
	c.Deployment = d.GetId()
	cursor, err := a.config.Manager.Follow()
	if err != nil {
		c.refusal = err
		return c
	}
	access, err := users.AccessOf(cursor.Snapshot(), p)
	c.Role, c.Scope, c.Teams, c.refusal = access.Role, access.Scope, access.Teams, err
	return c
}
