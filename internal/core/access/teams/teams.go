// Package teams decides who owns an object: which stack, and which team. It also applies a team's settings to services.
//
// An object belongs to the longest known stack that its name begins with. A stack is known if a team or the scope of a
// user lists it. The package reads immutable snapshots and keeps no state.
package teams

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Prefix marks the name of a team in a list of stacks, as in team:shop.
const Prefix = "team:"

// Owners maps names to stacks and teams. The zero value is that of a swarm without teams and scoped users.
type Owners struct{ known store.Tenancy }

// Of returns the owners in a swarm.
func Of(s *store.Snapshot) Owners { return Owners{s.Tenancy()} }

// New returns the owners for the teams and users of a policy.
func New(p *skepv1.SwarmPolicy) Owners { return Owners{store.NewTenancy(p, nil)} }

// Read is Of for callers that follow events instead of snapshots. It ignores resources that Concerns does not select.
func Read(resources iter.Seq[*api.Resource]) Owners {
	var policy *skepv1.SwarmPolicy
	var stacks []string
	for r := range resources {
		stacks = append(stacks, users.Read(r).GetStacks()...)
		if p := store.PolicyRecord().Decode(r); p != nil {
			policy = p
		}
	}
	return Owners{store.NewTenancy(policy, stacks)}
}

// Concerns reports whether an event may change the result of Of.
func Concerns(e model.Event) bool {
	return slices.ContainsFunc([]model.Object{e.Old, e.New}, func(o model.Object) bool {
		r, ok := o.(*api.Resource)
		return ok && (r.GetKind() == model.PolicyKind || r.GetKind() == model.UserKind)
	})
}

// Policy returns the policy that the owners were made from. For Of and Read, that is the store's PolicyRecord.
// It must not be modified.
func (o Owners) Policy() *skepv1.SwarmPolicy { return o.known.Policy }

// HostGrants returns the grants whose host is exactly the given name or wildcard. They must not be modified.
func (o Owners) HostGrants(host string) []*skepv1.HostGrant { return o.known.Hosts[host] }

// Stacks returns the keys of the known stacks, sorted. It is empty in a swarm without teams and scoped users, and
// must not be modified.
func (o Owners) Stacks() []string { return o.known.Stacks }

// Equal reports whether two values have the same stacks, teams and rules.
func (o Owners) Equal(other Owners) bool {
	return slices.Equal(o.known.Stacks, other.known.Stacks) && proto.Equal(o.known.Policy, other.known.Policy)
}

// Stack returns the key of the stack that owns the object with a name, or "" if no known stack does.
func (o Owners) Stack(name string) string { return stackname.OwnerAmongKeys(name, o.known.Stacks) }

// Team returns the team that owns the object with a name, or nil.
func (o Owners) Team(name string) *skepv1.Team { return o.TeamOfStack(o.Stack(name)) }

// TeamOfStack returns the team that lists a stack, or nil.
func (o Owners) TeamOfStack(stack string) *skepv1.Team { return o.known.Teams[stackname.Key(stack)] }

// Named returns the team with a name, or nil.
func (o Owners) Named(team string) *skepv1.Team { return users.TeamNamed(o.known.Policy, team) }

// Tenant identifies the owner of the object with a name: Prefix and its team, or its stack if that is in no team, or ""
// if it has no owner. Objects of different tenants are kept apart.
func (o Owners) Tenant(name string) string {
	stack := o.Stack(name)
	if t := o.TeamOfStack(stack); t != nil {
		return Prefix + t.GetName()
	}
	return stack
}

// TenantOfStack returns the tenant of the objects of a stack, known or not.
func (o Owners) TenantOfStack(stack string) string { return o.Tenant(stack + "_*") }

// Restricts reports whether a rule for a team or a stack applies to the object with a name. A rule for neither applies to
// all objects, and one for a stack to all names that fit it.
func (o Owners) Restricts(team, stack, name string) bool {
	if team != "" {
		return o.Team(name).GetName() == team
	}
	return stack == "" || stackname.Contains(stack, name)
}

// Grants reports whether a permission for a stack, a service or a team (with Prefix) extends to the object with a name.
// It never extends to another tenant's object: what is granted to shop is not granted to the team that owns shop_eu.
func (o Owners) Grants(to, name string) bool {
	tenant := o.Tenant(name)
	if strings.HasPrefix(to, Prefix) {
		return strings.EqualFold(to, tenant)
	}
	return (stackname.Same(to, name) || stackname.Contains(to, name)) && (tenant == "" || tenant == o.TenantOfStack(to))
}

// Describe names the scope of a rule for messages.
func Describe(team, stack string) string {
	switch {
	case team != "":
		return "team " + team
	case stack != "":
		return "stack " + stack
	}
	return "all services"
}

// NotFound returns the error for an unknown team.
func NotFound(name string) error {
	return model.Errorf(model.NotFound, "there is no team %s: `skep team ls` lists the teams, and `skep team add` creates one", name)
}
