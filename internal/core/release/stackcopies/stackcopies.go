// Package stackcopies stores which stacks are copies of others, and says what the services of a copy may not use.
// Package restores decides which data a copy gets. The functions read an immutable snapshot or edit a transaction, and
// keep no state.
package stackcopies

import (
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/store"
)

func records() store.Collection[*skepv1.StackCopy] {
	return store.Collection[*skepv1.StackCopy]{Kind: model.StackCopyKind, Description: "a stack that has started on the data of another"}
}

// Get returns the record of a stack whatever the snapshot's scope, or nil if the stack is no copy. The caller owns it.
func Get(s *store.Snapshot, stack string) *skepv1.StackCopy {
	if stack == "" {
		return nil
	}
	return records().Get(s.Whole(), stack)
}

// OfService is Get for the stack of a service.
func OfService(s *store.Snapshot, spec *api.ServiceSpec) *skepv1.StackCopy {
	return Get(s, stackname.OfService(spec.GetAnnotations()))
}

// Put stores a record. IDs are taken from random.
func Put(tx *store.Tx, random io.Reader, c *skepv1.StackCopy) error {
	return records().Put(tx, random, c.GetStack(), c)
}

// Remove deletes the record of a stack and its hold, if it has them.
func Remove(tx *store.Tx, stack string) error {
	if r := records().Resource(tx.Snapshot().Whole(), stack); r != nil {
		if err := tx.Remove(model.Resources, r.GetId()); err != nil {
			return err
		}
	}
	return holds.Remove(tx, holdOwner(stack), holdID)
}

// Waiting begins the text of the hold with which a copy waits for its data.
const Waiting = volumespec.TransferHold + "copy of the data of stack "

// holdID is the ID of that hold.
const holdID = "copy"

// holdOwner is a name within a stack, so that the scope of the stack has the hold.
func holdOwner(stack string) string { return stack + "_" + holdID }

// Missing returns the volumes of a copy whose data has not arrived.
func Missing(s *store.Snapshot, stack string) []string {
	return holds.Get(s, holdOwner(stack), holdID).GetPlaces()
}

// Await keeps some services of a copy, and all that mount one of some volumes, from starting until each of those volumes
// is restored. It replaces the volumes that the copy has waited for.
func Await(tx *store.Tx, random io.Reader, c *skepv1.StackCopy, services, volumes []string) error {
	owner := holdOwner(c.GetStack())
	if len(volumes) == 0 {
		return holds.Remove(tx, owner, holdID)
	}
	return holds.Put(tx, random, &skepv1.RestoreHold{
		Owner: owner, Id: holdID, Services: services, Places: volumes,
		Text: Waiting + c.GetSource() + ": if that has failed, " + Advice(c),
	})
}

// Advice says how to complete a copy. Only the user knows the files and the variables that the command needs.
func Advice(c *skepv1.StackCopy) string {
	return "repeat your deployment with --data-from " + c.GetSource()
}
