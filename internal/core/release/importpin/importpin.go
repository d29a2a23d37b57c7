// Package importpin decides when the constraint that keeps an imported service on its node ends, and explains it. Package
// adoptedspec reads the constraint. This package has no state: its functions read a snapshot or write to a transaction.
package importpin

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Lost reports whether a service is kept on a node that has been removed, so that a restore may choose another. A node
// that is only down may return with newer files. The scheduler never ignores the constraint: no other node is known to
// have them.
func Lost(s *store.Snapshot, spec *api.ServiceSpec) bool {
	id := adoptedspec.Node(spec)
	return id != "" && s.Whole().Node(id) == nil
}

// ReplaceLost keeps a service on another node, if its own is Lost. That is no update: it begins no rollout, which could
// pause while the rest of the stack is still down, and no finished task runs again.
func ReplaceLost(tx *store.Tx, service *api.Service, nodeID string) error {
	s := tx.Snapshot().Whole()
	if !Lost(s, service.GetSpec()) {
		return nil
	}
	for _, t := range slices.Collect(s.TasksByService(service.GetId())) {
		if !Lost(s, adoptedspec.OfTask(t)) {
			continue
		}
		spec := adoptedspec.WithNode(adoptedspec.OfTask(t), nodeID)
		t = model.Clone(t)
		t.ServiceAnnotations, t.Spec = spec.GetAnnotations(), spec.GetTask()
		if err := tx.Update(t); err != nil {
			return err
		}
	}
	service = model.Clone(service)
	service.Spec = adoptedspec.WithNode(service.GetSpec(), nodeID)
	service.PreviousSpec = adoptedspec.WithNode(service.GetPreviousSpec(), nodeID)
	return tx.Update(service)
}
