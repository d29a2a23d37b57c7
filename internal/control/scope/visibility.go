package scope

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Visibility defines what a scoped user may see and change. It implements store.Visibility.
type Visibility struct {
	User  string
	Scope users.Scope

	owners teams.Owners
	// granted are the grants of the stacks in the scope.
	granted grants.List
}

// New returns the visibility of a user with a scope, including the networks that are granted to its stacks.
func New(s *store.Snapshot, user string, scope users.Scope) *Visibility {
	owners := teams.Of(s)
	return &Visibility{User: user, Scope: scope, owners: owners, granted: owners.GrantsIn(scope)}
}

// Of returns the scope of the user on whose behalf a call is made. It returns nil, meaning
// unrestricted, for unscoped users and for nodes.
func Of(ctx context.Context, s *store.Snapshot) (*Visibility, error) {
	p := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, p)
	if err != nil || access.Scope.Whole() {
		return nil, err
	}
	return New(s, p.GetUser(), access.Scope), nil
}

// Sees implements store.Visibility. A user sees objects named within the scope, shared and granted networks, and nodes.
func (v *Visibility) Sees(o model.Object) bool {
	switch o := o.(type) {
	case *api.Service, *api.Secret, *api.Config, *api.Volume:
		return v.Scope.Holds(model.NameOf(o))
	case *api.Network:
		return v.Scope.Holds(model.NameOf(o)) || netspec.Shared(o) || v.granted.Has(grants.Network, model.NameOf(o))
	case *api.Task:
		return o.GetServiceId() != "" && v.Scope.Holds(o.GetServiceAnnotations().GetName())
	case *api.Resource:
		return kinds.InScope(v.Scope, o)
	case *api.Node, *api.Cluster, *api.Extension:
		return true
	default:
		return false
	}
}

// Refuse implements store.Visibility.
func (v *Visibility) Refuse(old, updated model.Object) error {
	if n, ok := old.(*api.Network); ok && !v.Scope.Holds(model.NameOf(n)) {
		return v.refuseNetworkChange(n)
	}
	if r, ok := old.(*api.Resource); ok && r.GetKind() == model.VolumeKind && v.Sees(r) {
		return nil // also if the user's last slot leaves it
	}
	for _, o := range []model.Object{old, updated} {
		if o == nil {
			continue
		}
		if err := v.owns(o); err != nil {
			return err
		}
	}
	if was, is := labelsOf(old)[netspec.SharedLabel], labelsOf(updated)[netspec.SharedLabel]; updated != nil && was != is {
		return model.Errorf(model.Denied, "%s %s: user %s may not share it with other stacks: leave out the label %s, or have an admin set it",
			model.TableOf(updated), model.NameOf(updated), v.User, netspec.SharedLabel)
	}
	return nil
}

// owns returns an error for an object outside the scope. The error does not reveal whether the object exists.
func (v *Visibility) owns(o model.Object) error {
	table, name := model.TableOf(o), model.NameOf(o)
	switch o := o.(type) {
	case *api.Network:
		return v.checkNetworkName(o)
	case *api.Service, *api.Secret, *api.Config:
		if v.Scope.Holds(name) {
			return nil
		}
		return v.OutsideError(table.String(), name)
	case *api.Task:
		if v.Sees(o) {
			return nil
		}
	case *api.Resource:
		if (volumes.ServiceOf(o) != "" || o.GetKind() == model.RolloutKind || o.GetKind() == model.VolumeKind) && v.Sees(o) {
			return nil
		}
	}
	return model.Errorf(model.Denied, "user %s has the scope %s and may not change this %s of the swarm: ask an admin",
		v.User, v.names(), table)
}

// HoldsStack reports whether a stack is in the scope.
func (v *Visibility) HoldsStack(name string) bool {
	return slices.Contains(v.Scope.Stacks(), strings.ToLower(name))
}

// HoldsServicesOf reports whether the services of a stack are in the scope, as those of shop_eu may be in that of shop.
func (v *Visibility) HoldsServicesOf(stack string) bool { return v.Scope.Holds(stack + "_x") }

// HoldsTeam reports whether all stacks of a team are in the scope. A nil Visibility holds all teams.
func (v *Visibility) HoldsTeam(t *skepv1.Team) bool {
	return v == nil || t != nil && !slices.ContainsFunc(t.GetStacks(), func(stack string) bool { return !v.HoldsStack(stack) })
}

// SeesRule reports whether a rule for a team, a stack or neither concerns the scope. A nil Visibility sees all rules.
func (v *Visibility) SeesRule(s *store.Snapshot, team, stack string) bool {
	if v != nil && team != "" {
		return slices.ContainsFunc(users.TeamNamed(s.Policy(), team).GetStacks(), v.HoldsStack)
	}
	return v == nil || stack == "" || v.HoldsStack(stack)
}

// OutsideError is the error for a name that is not in the scope.
func (v *Visibility) OutsideError(kind, name string) error {
	if stackname.Owner(name, v.Scope.Stacks()) != "" && !strings.ContainsAny(name, "{ ") {
		return model.Errorf(model.Denied,
			"%s %s: the scope of user %s refuses the name: it belongs to a stack with a longer name: choose another",
			kind, name, v.User)
	}
	if strings.HasPrefix(v.User, "task ") {
		return model.Errorf(model.Denied, "%s %s: the API socket of %s refuses the name: begin it with %s_",
			kind, name, v.User, strings.Join(v.Scope.Stacks(), "_ or "))
	}
	return model.Errorf(model.Denied,
		"%s %s: the scope of user %s refuses the name: begin it with %s_, or have an admin add its stack to the scope (skep user set %s). "+
			"`skep deploy` takes the name of the stack from --name",
		kind, name, v.User, strings.Join(v.Scope.Stacks(), "_ or "), v.User)
}

func (v *Visibility) names() string { return strings.Join(v.Scope.Stacks(), ", ") }

func labelsOf(o model.Object) map[string]string {
	if n, ok := o.(*api.Network); ok {
		return n.GetSpec().GetAnnotations().GetLabels()
	}
	return nil
}

// HoldsName reports whether a name is in the scope, whatever its templates expand to.
func (v *Visibility) HoldsName(source, service string, all []string) bool {
	name, _, templated := strings.Cut(strings.ReplaceAll(source, "{{.Service.Name}}", service), "{{")
	if !templated {
		return v.Scope.Holds(name)
	}
	return v.Scope.Holds(name+"x") && !slices.ContainsFunc(all, func(stack string) bool { // another stack that the name could expand into
		return !slices.Contains(v.Scope.Stacks(), stack) && strings.HasPrefix(stack+"_", strings.ToLower(name))
	})
}

// CheckVolumes refuses a decision about volumes that belong to a stack outside the calling user's scope. A slot in that
// scope may have recorded them before their names passed to another team.
func CheckVolumes(ctx context.Context, whole *store.Snapshot, names []string) error {
	user, err := Of(ctx, whole)
	if user == nil {
		return err
	}
	for _, name := range names {
		if !user.Scope.Holds(name) && stackname.Owner(name, users.Stacks(whole)) != "" {
			return model.Errorf(model.Denied, "volume %s belongs to a stack outside the scope of user %s: ask an admin", name, user.User)
		}
	}
	return nil
}

// CheckStack refuses a change to the settings of a stack whose services are outside the calling user's scope.
func CheckStack(ctx context.Context, whole *store.Snapshot, stack string) error {
	user, err := Of(ctx, whole)
	if user == nil || user.HoldsServicesOf(stack) {
		return err
	}
	return model.Errorf(model.Denied, "permission denied: stack %s is outside the scope of user %s, which is %s: ask an admin",
		stack, user.User, user.names())
}

// View returns the part of a state that the calling user may see.
func View(ctx context.Context, whole *store.Snapshot) (*store.Snapshot, error) {
	visibility, err := Of(ctx, whole)
	if err != nil || visibility == nil {
		return whole, err
	}
	return whole.For(visibility), nil
}
