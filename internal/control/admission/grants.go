package admission

import (
	"cmp"
	"context"
	"errors"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file finds the grants with which an admin can allow what admission control refuses an operator.

// MissingGrants returns all grants that the caller lacks for writing a service. old is nil for a new service. The spec
// refers by name to the networks that the caller does not see, and the result does not reveal whether those exist.
func MissingGrants(ctx context.Context, s *store.Snapshot, old *api.Service, spec *api.ServiceSpec) grants.List {
	access, err := users.AccessOf(s, wire.PrincipalOf(ctx))
	if err != nil || access.Role >= users.Admin {
		return nil
	}
	s = s.Whole()
	missing := hostNeedsOf(s, access.Scope, old.GetSpec(), spec).grants
	if access.Scope.Whole() {
		return missing
	}
	c := claimant{Visibility: scope.New(s, "", access.Scope), s: s, table: claims.Of(s)}
	for _, a := range model.NetworksOf(spec) {
		unseen := &api.Network{Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: a.GetTarget()}}}
		n := cmp.Or(s.For(c.Visibility).Network(a.GetTarget()), unseen)
		if !refersTo(old.GetSpec(), a.GetTarget()) && !c.MayAttach(spec.GetAnnotations().GetName(), n) {
			missing = missing.With(grantFor(s, c.Scope, spec, grants.Network, model.NameOf(n))...)
		}
	}
	var former model.Object
	if old != nil {
		former = old
	}
	for _, claim := range c.table.Added(s, former, &api.Service{Id: old.GetId(), Spec: spec}) {
		if claim.IsNodeVolume() && !c.mayMount(claim) {
			missing = missing.With(grantFor(s, c.Scope, spec, grants.Volume, claim.Name)...)
		}
	}
	return missing
}

// UngrantedNetwork returns the error for a network that a service may use once it has a grant.
func UngrantedNetwork(g *skepv1.StackGrant) error {
	return model.Errorf(model.Denied, "network %s does not exist, or is not granted to stack %s: an admin can run `%s`, "+
		"or create it for all stacks with the label skep.shared=true", g.GetName(), g.GetStack(), grants.Command(g))
}

// hostNeeds says why an operator may not write a service. The zero value means that nothing needs an admin.
type hostNeeds struct {
	// setting needs an admin. If no grant can allow one of the service's settings, it is that one.
	setting string
	// grants would allow the whole service. obstacle is set instead if they are not the remedy, and says what is.
	grants   grants.List
	obstacle error
}

var errFormerAccess = errors.New("it still has that, so have an admin deploy this change once")

func hostNeedsOf(s *store.Snapshot, within users.Scope, old, spec *api.ServiceSpec) hostNeeds {
	allowed := admissionrules.AllowanceOf(s, within, spec.GetAnnotations().GetName())
	setting := admissionrules.NeedsAdmin(old, spec, allowed)
	if setting == "" {
		return hostNeeds{}
	}
	stack := granteeOf(s, within, spec)
	missing := grantable(s, allowed.Missing(stack, spec))
	allowed.Grants = allowed.Grants.With(missing...)
	if remaining := admissionrules.NeedsAdmin(old, spec, allowed); remaining != "" {
		if admissionrules.NeedsAdmin(nil, spec, allowed) == "" {
			return hostNeeds{setting: remaining, obstacle: errFormerAccess}
		}
		return hostNeeds{setting: remaining}
	}
	if err := allowed.Grants.CheckNesting(); err != nil {
		return hostNeeds{setting: setting, obstacle: err}
	}
	return hostNeeds{setting: setting, grants: missing}
}

// granteeOf returns the stack to which the grants for a service should go, or "" if it is in none.
func granteeOf(s *store.Snapshot, within users.Scope, spec *api.ServiceSpec) string {
	a := spec.GetAnnotations()
	return max(stackname.Key(teams.Of(s).StackOf(a)), stackname.Owner(a.GetName(), within.Stacks())) // the longer prefix of its name
}

// grantFor returns the grant that lets a service use a network or a volume, if that can be granted.
func grantFor(s *store.Snapshot, within users.Scope, spec *api.ServiceSpec, kind, name string) grants.List {
	return grantable(s, grants.List{grants.New(granteeOf(s, within, spec), kind, name)})
}

// grantable returns those of some grants that an admin can add as they are.
func grantable(s *store.Snapshot, wanted grants.List) grants.List {
	return wanted.Where(func(g *skepv1.StackGrant) bool {
		stored, err := grants.Read(g)
		return err == nil && grants.Same(stored, g) && grants.CheckNodes(g, s.Nodes()) == nil && !teams.Of(s).IsForeignVolume(g)
	})
}
