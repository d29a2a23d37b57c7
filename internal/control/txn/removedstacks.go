package txn

import (
	"crypto/rand"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
)

// guardRemovedStacks pauses the git connection of a stack that a transaction removes, whichever client has asked for
// that, and keeps its job from bringing it back. isByHand is unset for the writes of deployments and rollbacks.
func guardRemovedStacks(tx *store.Tx, author string, isByHand bool) error {
	for _, e := range tx.Events() {
		old, _ := e.Old.(*api.Service)
		now, _ := e.New.(*api.Service)
		var err error
		switch {
		case old != nil && now == nil && isByHand:
			err = gitsource.NoteRemoval(tx, rand.Reader, old, author)
		case old == nil && now != nil:
			err = gitsource.CheckCreation(tx.Snapshot(), now, author)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
