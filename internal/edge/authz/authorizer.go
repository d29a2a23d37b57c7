package authz

import (
	"cmp"
	"context"
	"crypto/x509"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Config holds the dependencies of an Authorizer.
type Config struct {
	Manager cluster.Manager
	// Identify returns the user that a certificate belongs to; ok is false if it is not a user certificate. It may be nil.
	Identify func(cert *x509.Certificate) (u User, ok bool)
	// Roles maps other client certificates to roles.
	Roles RoleRules
	// Audit gets every write and every denied request; nil for none.
	Audit *audit.Log
}

// Authorizer decides which requests reach their handlers. It is safe for concurrent use.
type Authorizer struct {
	config Config
	roles  atomic.Pointer[RoleRules]
	// publicLimits creates the rate limits of public routes at their first use.
	publicLimits func() *ClientLimits
}

// New returns an Authorizer.
func New(config Config) *Authorizer {
	a := &Authorizer{config: config, publicLimits: sync.OnceValue(newPublicLimits)}
	a.SetRoles(config.Roles)
	return a
}

// SetRoles replaces the role rules for client certificates, effective from the next request.
func (a *Authorizer) SetRoles(rules RoleRules) { a.roles.Store(&rules) }

// Gate authorizes a request for a route, and audits it as the route declares. It implements httpapi.Gate.
func (a *Authorizer) Gate(r *http.Request, route *httpapi.Route) (*http.Request, func(int, error), error) {
	if route.Public {
		return a.admitPublic(r, route)
	}
	ctx, err := a.begin(r.Context(), a.identify(r), route, objectOf(r))
	r = r.WithContext(ctx)
	if err == nil && route.Annotate != nil && CallerOf(ctx).Role != users.NoRole {
		route.Annotate(r)
	}
	if err := a.admit(ctx, route, err); err != nil {
		return r, nil, err
	}
	return r, func(status int, failed error) {
		var foreign string
		if view := ViewOf(ctx); view != nil {
			foreign = view.foreign(r, route, failed)
		}
		a.finish(ctx, route, status, failed, foreign)
	}, nil
}

// begin returns the context of a call, with its caller, view and audit record. It fails if the caller may do nothing.
func (a *Authorizer) begin(ctx context.Context, caller Caller, route *httpapi.Route, object string) (context.Context, error) {
	c := &call{record: audit.Record{Who: caller.Who, Role: caller.Role.String(), From: caller.From, What: route.Pattern, Object: object}}
	ctx = context.WithValue(context.WithValue(ctx, callerKey{}, caller), callKey{}, c)
	ctx = wire.WithPrincipal(ctx, caller.principal())
	view, err := a.viewFor(ctx)
	return withView(ctx, view), cmp.Or(caller.refusal, err)
}

// admit fails unless the caller may use a route, and audits the refusal. err is that of begin.
func (a *Authorizer) admit(ctx context.Context, route *httpapi.Route, err error) error {
	record := recordOf(ctx)
	if err == nil {
		record.Reason, err = refusal(CallerOf(ctx), ViewOf(ctx), route, record.Object)
	}
	if err != nil {
		record.Outcome, record.Status, record.Reason = audit.Refused, httpapi.StatusOf(err), cmp.Or(record.Reason, httpapi.TextOf(err))
		a.record(*record)
		return err
	}
	if route.Audit == httpapi.AuditSession {
		begun := *record
		begun.Outcome = audit.Begun
		a.record(begun)
	}
	return nil
}

// finish audits an admitted call. foreign describes an object outside the caller's scope that it has named, if any.
func (a *Authorizer) finish(ctx context.Context, route *httpapi.Route, status int, failed error, foreign string) {
	record, view := recordOf(ctx), ViewOf(ctx)
	record.Status, record.Outcome = status, cmp.Or(record.Outcome, outcomeOf(status, failed))
	switch {
	case record.Outcome == audit.Refused && failed != nil:
		record.Reason = cmp.Or(record.Reason, httpapi.TextOf(failed))
	case view != nil && record.Outcome != audit.Refused:
		if object := cmp.Or(view.foreignReference(callOf(ctx).references, failed), foreign); object != "" {
			record.Outcome, record.Reason = audit.Refused, object+" is outside the caller's scope"
		}
	}
	if route.Audited() || record.Outcome == audit.Refused {
		a.record(*record)
	}
}

// refusal returns the error for a caller who may not call a route, and a short reason if the error's text is not one.
func refusal(caller Caller, view *View, route *httpapi.Route, object string) (reason string, err error) {
	deny := func(format string, args ...any) error {
		if action := route.Action(); action != "" {
			if object == "" { // it is in the body, which is not read for a refused call
				for _, preposition := range []string{" for", " of", " on"} {
					action = strings.TrimSuffix(action, preposition)
				}
			}
			format, args = "cannot %s: "+format, append([]any{strings.TrimSpace(action + " " + object)}, args...)
		}
		return model.Errorf(model.Denied, "permission denied: "+format, args...)
	}
	switch needs := roleFor(route, view); {
	case caller.Task != "" && route.Scope == httpapi.OwnContainers: // the operator who set the socket up may lack this
		return "", deny("%s uses an API socket, which gives no access into containers", caller.Who)
	case !admits(route, caller.Role, needs):
		advice := cmp.Or(route.Advice, "ask an admin")
		if caller.Role == users.Auditor {
			advice = "an auditor reads the audit log, settings and services, but no logs, containers, configs or secrets"
		}
		if caller.Task != "" {
			advice = "the label skep.api of its service sets the role, up to operator"
		}
		if caller.Capped {
			advice = "a session at the web UI's name is at most an operator, so use `skep ui` or the CLI"
		}
		reason = "needs the role " + needs.String()
		if needs == users.Auditor {
			reason = "needs the role admin or auditor"
		}
		return reason, deny("%s has the role %s, but %s %s: %s", caller.Who, caller.Role, route.Pattern, reason, advice)
	case view != nil && route.Scope == httpapi.WholeSwarm:
		return "", deny("%s has the scope %s, but %s is about the whole swarm: ask an admin",
			caller.Who, strings.Join(view.Scope.Stacks(), ", "), route.Pattern)
	}
	return "", nil
}

// roleFor returns the role that a route requires of a caller with a view, which is nil for an unscoped caller.
func roleFor(route *httpapi.Route, view *View) users.Role {
	if view != nil && route.Scope == httpapi.OwnContainers {
		return users.Operator
	}
	return route.Role
}

// admits reports whether a role may call a route that requires the role needs.
func admits(route *httpapi.Route, role, needs users.Role) bool {
	return role.Includes(needs) || role == users.Auditor && route.Auditors || role == users.Discovery && route.Discovery
}

// Needs describes the permission that the caller of an admitted request lacks for another route, or returns "".
func Needs(ctx context.Context, route *httpapi.Route) string {
	view := ViewOf(ctx)
	switch needs := roleFor(route, view); {
	case !admits(route, CallerOf(ctx).Role, needs) && CallerOf(ctx).Capped:
		return "Needs skep ui or the CLI"
	case !admits(route, CallerOf(ctx).Role, needs):
		return "Needs the role " + needs.String()
	case view != nil && route.Scope == httpapi.WholeSwarm:
		return "Needs a user of the whole swarm"
	default:
		return ""
	}
}

func (a *Authorizer) record(r audit.Record) {
	if a.config.Audit != nil {
		a.config.Audit.Add(r)
	}
}
