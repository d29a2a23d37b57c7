package ops

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
)

// onlyLabels refuses a new spec of a secret or config that changes more than its labels.
func onlyLabels[S versions.PayloadSpec](old, wanted S) error {
	same := model.Clone(wanted)
	if a := same.GetAnnotations(); a != nil {
		a.Labels, a.Indices = old.GetAnnotations().GetLabels(), old.GetAnnotations().GetIndices()
	}
	if !proto.Equal(old, same) {
		return model.Invalidf("only updates to Labels are allowed")
	}
	return nil
}

// removePayload deletes the secret or config with an id, unless a service needs it.
func (o *Ops) removePayload(ctx context.Context, table model.Table, id string, uses func(c *api.ContainerSpec, id string) bool) error {
	if err := txn.RequireID(id); err != nil {
		return err
	}
	return o.update(ctx, func(tx *store.Tx) error {
		old, err := lookupPayload[model.Object](tx.Snapshot(), table, id)
		if err != nil {
			return err
		}
		if volume := volumeWithSecret(tx.Snapshot(), old); table == model.Secrets && volume != "" {
			return model.Invalidf("secret '%s' %s: %s", model.NameOf(old), clustervol.SecretInUse, volume)
		}
		return versions.Remove(tx, old, func(c *api.ContainerSpec) bool { return uses(c, id) })
	})
}

// lookupPayload is txn.Lookup for a secret or config. It does not find one that has been removed and is only kept for
// an update.
func lookupPayload[T model.Object](s *store.Snapshot, table model.Table, id string) (none T, _ error) {
	o, err := txn.Lookup[T](s, table, id)
	if err == nil && secretspec.IsRemoved(o) {
		return none, model.NotFoundError(table.String(), id)
	}
	return o, err
}

// readPayload is lookupPayload on the state that the caller may see.
func readPayload[T model.Object](ctx context.Context, state txn.State, table model.Table, id string) (none T, _ error) {
	_, s, err := txn.Read[T](ctx, state, table, id)
	if err != nil {
		return none, err
	}
	return lookupPayload[T](s, table, id)
}
