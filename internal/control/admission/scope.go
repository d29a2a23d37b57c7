package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// finder resolves the references in a service's spec: objects in the user's scope, and objects that the service
// already uses. Only a user with access to those can have added them.
type finder struct {
	s *store.Snapshot
	// old is nil for a new service.
	old *api.Service
}

// find returns an object, or nil. One that was removed is found only for the service that it is kept for.
func (f finder) find(table model.Table, id string) model.Object {
	if refersTo(f.old.GetSpec(), id) {
		return f.s.Whole().Get(table, id)
	}
	if o := f.s.Get(table, id); !secretspec.IsRemoved(o) || refersTo(f.old.GetPreviousSpec(), id) {
		return o
	}
	return nil
}

// refersTo reports whether a service uses the secret, config or network with an id.
func refersTo(spec *api.ServiceSpec, id string) bool {
	c := spec.GetTask().GetContainer()
	return model.UsesSecret(c, id) || model.UsesConfig(c, id) ||
		slices.ContainsFunc(model.NetworksOf(spec), func(a *api.NetworkAttachmentConfig) bool { return a.GetTarget() == id })
}

// checkScope rejects a write by a scoped user that makes a service use an object outside the scope, including by a
// rollback. Such an object is reported as not found, so that the error does not reveal its existence.
func checkScope(ctx context.Context, tx *store.Tx) error {
	v, err := scope.Of(ctx, tx.Snapshot())
	if err != nil || v == nil {
		return err
	}
	s := tx.Snapshot().For(v)
	for _, e := range tx.Events() {
		service, ok := e.New.(*api.Service)
		if !ok {
			continue
		}
		old, _ := e.Old.(*api.Service)
		f, spec := finder{s, old}, service.GetSpec()
		if err := checkSecrets(f, spec.GetTask().GetContainer().GetSecrets()); err != nil {
			return err
		}
		if err := checkConfigs(f, spec.GetTask().GetContainer().GetConfigs()); err != nil {
			return err
		}
		for _, a := range model.NetworksOf(spec) {
			n, found := f.find(model.Networks, a.GetTarget()).(*api.Network)
			if !found {
				return model.NotFoundError("network", a.GetTarget())
			}
			if !refersTo(old.GetSpec(), n.GetId()) && !v.MayAttach(model.NameOf(service), n) { // another stack of the user has the grant
				return UngrantedNetwork(grants.New(granteeOf(s, v.Scope, spec), grants.Network, model.NameOf(n)))
			}
		}
		if err := checkImages(ctx, v, s.Whole(), old, spec); err != nil {
			return err
		}
	}
	return nil
}

// foreignNetwork reports whether other stacks resolve names in an attached network.
func foreignNetwork(v *scope.Visibility, s *store.Snapshot, a *api.NetworkAttachmentConfig) bool {
	n := s.Network(a.GetTarget())
	return !v.OwnsNetwork(n) && !netspec.PredefinedNetwork(model.NameOf(n))
}

// restrictNames keeps a scoped user's service from claiming the DNS names of other stacks: on a network outside the
// scope, new aliases that are not in the scope are dropped. They are not an error, because clients give each service an
// alias without the stack's name, such as "web", which several teams may use.
func restrictNames(ctx context.Context, s *store.Snapshot, old, spec *api.ServiceSpec) error {
	s = s.Whole()
	v, err := scope.Of(ctx, s)
	if err != nil || v == nil {
		return err
	}
	for _, a := range model.NetworksOf(spec) {
		if !foreignNetwork(v, s, a) {
			continue
		}
		a.Aliases = slices.DeleteFunc(a.GetAliases(), func(alias string) bool {
			return !v.Scope.Holds(alias) && !slices.ContainsFunc(model.NetworksOf(old), func(had *api.NetworkAttachmentConfig) bool {
				return had.GetTarget() == a.GetTarget() && slices.Contains(had.GetAliases(), alias)
			})
		})
	}
	return nil
}
