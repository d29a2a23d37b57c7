// Package stackvariables stores the variables for the compose files of stacks. It keeps no state of its own; clients
// read the values and do the interpolation.
package stackvariables

import (
	"context"
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.VariablesServer.
type Server struct {
	skepv1.UnimplementedVariablesServer

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// ListVariables returns the variables of one stack, or of all in the caller's scope.
func (o *Server) ListVariables(ctx context.Context, req *skepv1.ListVariablesRequest) (*skepv1.ListVariablesResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListVariablesResponse)
	if req.GetStack() == "" {
		for _, v := range variables.Records().List(s, "") {
			resp.Stacks = append(resp.Stacks, variables.WithoutOlder(rollback.StoredVariables(s, v.GetStack())))
		}
	} else if v := rollback.StoredVariables(s, req.GetStack()); v != nil {
		resp.Stacks = append(resp.Stacks, variables.WithoutOlder(v))
	}
	if req.GetForDeployment() {
		access, err := users.AccessOf(s, wire.PrincipalOf(ctx))
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		resp.Admin, resp.Level = access.Role == users.Admin, uint32(s.Level())
		if stack := req.GetStack(); stack != "" {
			resp.Use = deployments.VariableUseOf(s, stack, gitsource.Records().Get(s, stack).GetStatus().GetDeployed() != nil)
		}
		for _, v := range resp.GetStacks() {
			resp.Services = append(resp.Services, environments(s, v.GetStack())...)
		}
	}
	return resp, nil
}

// environments describes the services of a stack.
func environments(s *store.Snapshot, stack string) (list []*skepv1.ServiceEnvironment) {
	for service := range s.ServicesOfStack(stack) {
		list = append(list, &skepv1.ServiceEnvironment{
			Stack: stack, Name: model.NameOf(service), Env: service.GetSpec().GetTask().GetContainer().GetEnv(),
			CreatedLevel: rollout.Of(s, service).GetCreatedLevel(),
		})
	}
	return list
}

// SetVariables sets, removes and restores variables of a stack in the caller's scope.
func (o *Server) SetVariables(ctx context.Context, req *skepv1.SetVariablesRequest) (resp *skepv1.SetVariablesResponse, err error) {
	stack := req.GetStack()
	if err := gitsource.CheckStack(stack); err != nil {
		return nil, wire.ToStatus(err)
	}
	_, err = o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if err := scope.CheckStack(ctx, s, stack); err != nil {
			return err
		}
		author, err := authorOf(ctx, s)
		if err != nil {
			return err
		}
		if err := deployments.NoteRemovedVariables(tx, o.random, stack, req.GetRemove()); err != nil {
			return err
		}
		before := rollback.StoredVariables(s, stack)
		var after *skepv1.StackVariables
		switch after, resp, err = variables.Change(before, req, author, usageOf(s, stack, tx.Now())); {
		case err != nil || !resp.GetChanged() && len(resp.GetAdopted()) == 0:
			return err
		case len(after.GetValues())+len(after.GetAuthors()) == 0:
			return tx.Remove(model.Resources, variables.Records().Resource(s, stack).GetId())
		}
		return o.put(tx, after, len(req.GetSet()) > 0)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// RemoveAll removes the variables of a stack, with their previous values. Where an operator removes an admin's value,
// that fact stays, as it does for a single variable.
func RemoveAll(ctx context.Context, tx *store.Tx, random io.Reader, stack string) error {
	s := tx.Snapshot()
	before := variables.Records().Get(s, stack)
	if before == nil {
		return nil
	}
	author, err := authorOf(ctx, s)
	if err != nil {
		return err
	}
	req := &skepv1.SetVariablesRequest{Stack: stack, Remove: slices.Collect(maps.Keys(before.GetValues()))}
	after, _, err := variables.Change(before, req, author, variables.Usage{})
	switch {
	case err != nil:
		return err
	case author.GetAdmin() || len(after.GetAuthors()) == 0:
		return tx.Remove(model.Resources, variables.Records().Resource(s, stack).GetId())
	}
	return variables.Records().Put(tx, random, stack, &skepv1.StackVariables{Stack: stack, Authors: after.GetAuthors()})
}

// put stores the variables of a stack. If they may have grown, it checks the limit of the team, and gives up the
// stack's previous values before it refuses.
func (o *Server) put(tx *store.Tx, v *skepv1.StackVariables, mayGrow bool) error {
	if err := variables.Records().Put(tx, o.random, v.GetStack(), v); err != nil || !mayGrow {
		return err
	}
	err := quotas.CheckRecords(tx.Snapshot(), model.VariablesKind, v.GetStack(), "stored variables")
	if err != nil && len(v.GetPrevious()) > 0 {
		current := &skepv1.StackVariables{Stack: v.GetStack(), Values: v.GetValues(), Authors: v.GetAuthors(), Changes: v.GetChanges()}
		return o.put(tx, current, true)
	}
	return err
}

// authorOf describes the caller.
func authorOf(ctx context.Context, s *store.Snapshot) (*variables.Author, error) {
	who := wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil {
		return nil, err
	}
	return &variables.Author{User: model.CallerName(who.GetWho()), Admin: access.Role == users.Admin}, nil
}
