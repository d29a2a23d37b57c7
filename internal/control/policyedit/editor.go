// Package policyedit changes the swarm's policy. The policy file and every command that changes a rule go through its
// Editor, so all have the same validation, transaction and dry run. It has no state.
package policyedit

import (
	"context"
	"io"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Editor changes the policy on behalf of a caller.
type Editor struct {
	// State is for reads.
	State  txn.State
	Random io.Reader
}

// New returns an Editor that takes IDs from random.
func New(all replica.State, random io.Reader) Editor {
	return Editor{State: txn.New(all), Random: random}
}

// Edit is one change of the policy.
type Edit struct {
	// Request is the caller's request. If it has dry_run set, nothing is stored. If it names a team, that must exist.
	Request proto.Message
	// Change modifies the policy. s is the state before.
	Change func(s *store.Snapshot, p *skepv1.SwarmPolicy) error
	// Then, which may be nil, runs in the same transaction, after the policy is written.
	Then func(tx *store.Tx) error
}

// Result is the outcome of an Edit.
type Result struct {
	// Before and After are the states around the transaction. They may include other writes.
	Before, After *store.Snapshot
	// Changes are those of the transaction alone.
	Changes []*skepv1.PolicyChange
}

// Update makes a change in one transaction. Errors are gRPC statuses.
func (e Editor) Update(ctx context.Context, edit Edit) (r Result, err error) {
	state := e.State
	r.Before, err = state.Read(ctx)
	if err != nil {
		return r, wire.ToStatus(err)
	}
	if req, ok := edit.Request.(interface{ GetDryRun() bool }); ok && req.GetDryRun() {
		state = txn.New(replica.NewMemory(r.Before.Whole()))
	}
	r.After, err = state.Commit(ctx, func(tx *store.Tx) error {
		was := swarmpolicy.Export(tx.Snapshot())
		if err := e.apply(ctx, tx, edit); err != nil {
			return err
		}
		r.Changes = swarmpolicy.Diff(was, swarmpolicy.Export(tx.Snapshot()))
		return nil
	})
	return r, wire.ToStatus(err)
}

func (e Editor) apply(ctx context.Context, tx *store.Tx, edit Edit) error {
	s := tx.Snapshot()
	if r, ok := edit.Request.(interface{ GetTeam() string }); ok && r.GetTeam() != "" && teams.Of(s).Named(r.GetTeam()) == nil {
		return teams.NotFound(r.GetTeam())
	}
	p := swarmpolicy.Read(s)
	if err := edit.Change(s, p); err != nil {
		return err
	}
	if err := swarmpolicy.Write(tx, e.Random, p, Author(ctx)); err != nil || edit.Then == nil {
		return err
	}
	return edit.Then(tx)
}

// Author returns the identity of the caller, without the process ID.
func Author(ctx context.Context) string {
	who, _, _ := strings.Cut(wire.PrincipalOf(ctx).GetWho(), " pid=")
	return who
}

// Scoped is a rule, or a request for one, that can be limited to a team or a stack.
type Scoped interface {
	GetTeam() string
	GetStack() string
}

// SameScope reports whether two rules are for the same team or stack, or both for the whole swarm.
func SameScope(a, b Scoped) bool {
	return strings.EqualFold(a.GetTeam(), b.GetTeam()) && strings.EqualFold(a.GetStack(), b.GetStack())
}
