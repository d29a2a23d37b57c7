package txn

import (
	"context"
	"crypto/rand"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// guardRemovedStacks pauses the git connection of a stack that a transaction removes, whichever client has asked for
// that, and keeps its job from bringing it back.
func guardRemovedStacks(ctx context.Context, tx *store.Tx, author string) error {
	isDeployment := wire.PrincipalOf(ctx).GetDeployment() != "" // and not its plan
	isByHand := !isDeployment && !admission.IsRestoring(ctx)
	for _, e := range tx.Events() {
		old, _ := e.Old.(*api.Service)
		now, _ := e.New.(*api.Service)
		var err error
		switch {
		case old != nil && now == nil && isByHand:
			err = gitsource.NoteRemoval(tx, rand.Reader, old, author)
		case old == nil && now != nil && isDeployment:
			err = gitsource.CheckCreation(tx.Snapshot(), now, author)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
