package txn

import (
	"context"
	"crypto/rand"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// State restricts the replicated state to the calling user's scope. All use cases access the state through it,
// so one that ignores scopes shows too little rather than too much.
type State struct{ all replica.State }

// Read returns the part of the newest state that the calling user may see.
func (s State) Read(ctx context.Context) (*store.Snapshot, error) {
	whole, err := s.all.Read(ctx)
	if err != nil {
		return nil, err
	}
	return scope.View(ctx, whole)
}

// Update runs one transaction on behalf of the caller. Every write that a user requests goes through it, so none
// bypasses the caller's scope, admission control or the revision history.
func (s State) Update(ctx context.Context, fn func(*store.Tx) error) error {
	_, err := s.Commit(ctx, fn)
	return err
}

// Commit is Update, and also returns the unrestricted state after the transaction.
func (s State) Commit(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error) {
	return s.CommitWith(ctx, fn, func(*store.Tx) error { return nil })
}

// CommitWith is Commit with a last step, which is not restricted to the caller's scope and sees the new revisions.
func (s State) CommitWith(ctx context.Context, fn, last func(*store.Tx) error) (*store.Snapshot, error) {
	return s.all.Update(ctx, func(tx *store.Tx) error {
		visibility, err := scope.Of(ctx, tx.Snapshot())
		if err != nil {
			return err
		}
		if visibility == nil {
			err = fn(tx)
		} else {
			err = tx.As(visibility, fn)
		}
		if err != nil {
			return err
		}
		if err := Admit(ctx, tx, wire.PrincipalOf(ctx).GetWho()); err != nil {
			return err
		}
		return last(tx)
	})
}

// Admit ends a transaction: it runs admission control on its changes, and records them in the deployments of their stacks
// and in the history, under an author.
func Admit(ctx context.Context, tx *store.Tx, author string) error {
	if err := admission.Check(ctx, tx); err != nil {
		return err
	}
	if err := users.ApproveSockets(tx, rand.Reader, author); err != nil {
		return err
	}
	person := wire.PrincipalOf(ctx)
	if err := guardRemovedStacks(ctx, tx, author); err != nil {
		return err
	}
	deployment, err := deployments.Record(tx, rand.Reader, deployments.Write{
		Who: author, Automatic: person == nil || author == autoupdate.Author, Deployment: person.GetDeployment(),
		Rollback: admission.IsRestoring(ctx),
	})
	if err != nil {
		return err
	}
	err = history.Record(tx, history.Author{
		Who: author, Deployment: deployment.GetDigest(), Message: deployment.GetOptions().GetMessage(), Restores: admission.IsRestoring(ctx),
		IsUnstable: func(service *api.Service) bool { return deployments.IsUnstable(tx.Snapshot(), service, tx.Now()) },
	})
	if err != nil {
		return err
	}
	if err := reruns.Record(tx, rand.Reader); err != nil {
		return err
	}
	return deployments.NoteRevision(tx, rand.Reader, deployment)
}

// New returns the scoped access to a replicated state.
func New(all replica.State) State { return State{all} }

// Unscoped returns the underlying state, for reads that are not made on behalf of a user.
func (s State) Unscoped() replica.State { return s.all }
