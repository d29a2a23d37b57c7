package teams

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// GrantsIn returns the grants of the stacks whose services are in a scope.
func (o Owners) GrantsIn(scope users.Scope) grants.List {
	return grants.List(o.Policy().GetGrants()).Where(func(g *skepv1.StackGrant) bool { return scope.Holds(g.GetStack() + "_x") })
}

// GrantsFor returns the grants that an operator with a scope may use in the service with a name. The name alone does not
// suffice: shop_eu_web fits the stack shop, whose grants the git job of shop_eu must not get.
func (o Owners) GrantsFor(scope users.Scope, service string) grants.List {
	return o.GrantsIn(scope).Where(func(g *skepv1.StackGrant) bool { return o.Grants(g.GetStack(), service) && !o.IsForeignVolume(g) })
}

// IsForeignVolume reports whether a grant names a volume of another tenant. Such a grant has no effect.
func (o Owners) IsForeignVolume(g *skepv1.StackGrant) bool {
	owner := o.Tenant(g.GetName())
	return g.GetKind() == grants.Volume && owner != "" && owner != o.TenantOfStack(g.GetStack())
}
