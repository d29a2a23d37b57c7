// Package stackrollback runs on the leader, and writes the automatic rollbacks of stacks that core/release/rollback
// plans: after a service with the label skep.rollback=stack has failed its update, or after a failed commit. A
// deployment calls Apply itself. The Controller covers all other updates. Its only state is when each stack with that
// label last changed, which a new leader measures again.
package stackrollback

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
)

// quiet is how long a stack must be unchanged first. Docker's client sends its services one by one.
const quiet = 10 * time.Second

// Controller rolls stacks back.
type Controller struct {
	State replica.State
	Log   *slog.Logger
}

// Run does the work of one term of leadership.
func (c Controller) Run(ctx context.Context) error {
	cursor, due := c.State.Follow(), map[string]time.Time{} // by stack
	note := func(r *api.Resource) {
		if stack, rollback := history.RollbackOf(r); rollback != nil && rollback.GetError() == "" {
			due[stack] = time.Now().Add(quiet)
		}
	}
	for reset := true; ; {
		if reset {
			for r := range cursor.Snapshot().Below(model.StackKind) {
				note(r)
			}
		}
		var next time.Time
		for stack, at := range due {
			if at.After(time.Now()) {
				next = model.Earlier(next, at)
				continue
			}
			delete(due, stack)
			if err := c.rollBack(ctx, stack); err != nil {
				return fmt.Errorf("roll back stack %s: %w", stack, err)
			}
		}
		var alarm <-chan time.Time
		if !next.IsZero() {
			alarm = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-alarm:
		case <-cursor.Changed():
		}
		var events []model.Event
		events, reset = cursor.Drain()
		for _, e := range events {
			r, _ := e.New.(*api.Resource)
			note(r)
		}
	}
}

// rollBack returns all companions of a stack's failed service in one transaction. If admission refuses that, it records
// the reason for `skep status`.
func (c Controller) rollBack(ctx context.Context, stack string) error {
	var refusal error
	_, err := c.State.Update(ctx, func(tx *store.Tx) error {
		refusal = returnCompanions(ctx, tx, stack)
		return refusal
	})
	if refusal == nil {
		return err
	}
	c.Log.LogAttrs(ctx, slog.LevelWarn, "stack not rolled back", slog.String("stack", stack), slog.Any("error", refusal))
	_, err = c.State.Update(ctx, func(tx *store.Tx) error { return history.EndRollback(tx, stack, refusal.Error()) })
	return err
}

func returnCompanions(ctx context.Context, tx *store.Tx, stack string) error {
	plan, err := rollback.For(tx.Snapshot(), rollback.Request{Trigger: rollback.ByStack, Stack: stack})
	if err != nil {
		return err
	}
	failed, _ := history.Companions(tx.Snapshot(), stack)
	return Apply(ctx, tx, stack, plan, "the update of service "+model.NameOf(failed)+" failed")
}

// Apply writes the automatic rollback of a stack, and admits the transaction. why is the cause for the rollouts. It fails
// with model.ErrSequence if a service has got another spec since the plan.
func Apply(ctx context.Context, tx *store.Tx, stack string, plan *rollback.Plan, why string) error {
	if err := history.EndRollback(tx, stack, ""); err != nil {
		return err
	}
	for _, step := range plan.Steps {
		if !step.Writes {
			continue
		}
		service := model.Clone(tx.Snapshot().Service(step.Service.GetId()))
		if !proto.Equal(service.GetSpec(), step.Service.GetSpec()) {
			return model.ErrSequence
		}
		cause := &skepv1.RolloutCause{Code: skepv1.RolloutCause_CODE_STACK, Detail: why}
		if err := versions.ReturnToPrevious(tx, service, step, cause); err != nil {
			return err
		}
		versions.RunAgain(tx, service)
		if err := tx.Update(service); err != nil {
			return err
		}
	}
	return txn.Admit(admission.Restoring(admission.SkipImageAccess(ctx)), tx, history.AutomaticRollback)
}
