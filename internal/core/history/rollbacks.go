package history

import (
	"iter"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// restoredLabel, on the resource of a revision that returned a service to an earlier one, holds the ID of the service.
// The update status does not show such a rollback.
const restoredLabel = "restored"

// MarkRestored marks the revisions that Record has added in a transaction as returns to earlier ones.
func MarkRestored(tx *store.Tx) error {
	for _, e := range slices.Clone(tx.Events()) {
		before, _ := e.Old.(*api.Service)
		after, _ := e.New.(*api.Service)
		if after == nil || before != nil && Same(before.GetSpec(), after.GetSpec()) {
			continue
		}
		if known := Of(tx.Snapshot(), after.GetId()); len(known) > 0 {
			r, _ := place(tx.Snapshot(), after.GetId(), known[0].Number)
			r = model.Clone(r)
			r.Annotations.Labels[restoredLabel] = after.GetId()
			if err := tx.Update(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// Restored yields the services whose newest revision returned them to an earlier one, with that revision.
func Restored(s *store.Snapshot) iter.Seq2[*api.Service, Revision] {
	return func(yield func(*api.Service, Revision) bool) {
		for r := range s.Below(model.RevisionKind) {
			id := r.GetAnnotations().GetLabels()[restoredLabel]
			if id == "" || s.Service(id) == nil {
				continue
			}
			if revision, ok := decode(r); ok && revision.Number == Of(s, id)[0].Number && !yield(s.Service(id), revision) {
				return
			}
		}
	}
}
