// Package holds stores the holds that keep tasks from being placed until their data is restored. Package volumes
// applies them to tasks, and package backups leaves the held data alone. Its functions read an immutable snapshot or edit
// a transaction, and keep no state.
package holds

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
)

func records() store.Collection[*skepv1.RestoreHold] {
	return store.Collection[*skepv1.RestoreHold]{Kind: model.RestoreHoldKind, Description: "tasks that wait for a restore"}
}

// Holds is a list of holds.
type Holds []*skepv1.RestoreHold

// List returns the holds, whatever the snapshot's scope. Those on a node that was removed have no effect, and are left
// out.
func List(s *store.Snapshot) Holds {
	return slices.DeleteFunc(records().List(s.Whole(), ""), func(h *skepv1.RestoreHold) bool {
		return h.GetNodeId() != "" && s.Node(h.GetNodeId()) == nil
	})
}

// Get returns a hold, or nil. The caller owns it.
func Get(s *store.Snapshot, owner, id string) *skepv1.RestoreHold {
	return records().Get(s.Whole(), owner+"/"+id)
}

// OfStack returns the hold of the restore or revert of a whole stack, or nil. The caller owns it.
func OfStack(s *store.Snapshot, stack string) *skepv1.RestoreHold {
	for _, h := range List(s) {
		if h.GetStack() != "" && stackname.Same(h.GetStack(), stack) {
			return h
		}
	}
	return nil
}

// Resource returns the resource that stores a hold, or nil if that is nil.
func Resource(s *store.Snapshot, h *skepv1.RestoreHold) *api.Resource {
	if h == nil {
		return nil
	}
	return records().Resource(s.Whole(), h.GetOwner()+"/"+h.GetId())
}

// Put stores a hold. It stops no task.
func Put(tx *store.Tx, random io.Reader, h *skepv1.RestoreHold) error {
	return records().Put(tx, random, h.GetOwner()+"/"+h.GetId(), h)
}

// Remove deletes a hold, if it is stored.
func Remove(tx *store.Tx, owner, id string) error {
	if r := records().Resource(tx.Snapshot().Whole(), owner+"/"+id); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Release takes some places of a node out of the holds for that node or for any, and deletes the holds that have no
// others.
func Release(tx *store.Tx, random io.Reader, nodeID string, places []string) error {
	isReleased := func(place string) bool { return slices.Contains(places, place) }
	for _, h := range records().List(tx.Snapshot().Whole(), "") {
		if nodeID == "" || cmp.Or(h.GetNodeId(), nodeID) != nodeID || !slices.ContainsFunc(h.GetPlaces(), isReleased) {
			continue
		}
		var err error
		h.Places = slices.DeleteFunc(h.Places, isReleased)
		if len(h.GetPlaces()) == 0 {
			err = Remove(tx, h.GetOwner(), h.GetId())
		} else {
			err = Put(tx, random, h)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Concerns reports whether an event changes a hold.
func Concerns(e model.Event) bool { return records().Concerns(e) }

// Why returns what a service with some places on a node waits for, or "". nodeID is "" if that may be any node.
func (holds Holds) Why(service, nodeID string, places []string) (text string) {
	for _, h := range holds {
		isNamed := h.GetAll() || slices.ContainsFunc(h.GetServices(), func(name string) bool { return strings.EqualFold(name, service) })
		isThere := nodeID == "" || h.GetNodeId() == "" || h.GetNodeId() == nodeID
		applies := isNamed || isThere && Overlap(h.GetPlaces(), places)
		if applies && (text == "" || !h.GetPartial()) {
			text = h.GetText()
		}
	}
	return text
}

// Partial reports whether a restore has begun to write to a place of a node, and has not completed it.
func (holds Holds) Partial(nodeID, place string) bool {
	return slices.ContainsFunc(holds, func(h *skepv1.RestoreHold) bool {
		return h.GetPartial() && h.GetNodeId() == nodeID && slices.Contains(h.GetPlaces(), place)
	})
}

// Overlap reports whether two lists of volumes and paths have data in common.
func Overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(x string) bool {
		return slices.ContainsFunc(b, func(y string) bool {
			return x == y || strings.HasPrefix(x, "/") && strings.HasPrefix(y, "/") && hostpath.Overlap(x, y)
		})
	})
}
