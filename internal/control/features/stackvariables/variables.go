// Package stackvariables stores the variables for the compose files of stacks. It keeps no state of its own; clients
// read the values and do the interpolation.
package stackvariables

import (
	"context"
	"io"
	"maps"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/variables"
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
		resp.Stacks = variables.Records().List(s, "")
	} else if v := variables.Records().Get(s, req.GetStack()); v != nil {
		resp.Stacks = append(resp.Stacks, v)
	}
	return resp, nil
}

// SetVariables sets and removes variables of a stack in the caller's scope.
func (o *Server) SetVariables(ctx context.Context, req *skepv1.SetVariablesRequest) (*skepv1.SetVariablesResponse, error) {
	stack := req.GetStack()
	if err := gitsource.CheckStack(stack); err != nil {
		return nil, wire.ToStatus(err)
	}
	featurelevel.Await(ctx, o.state.Unscoped(), feature.LevelReleases)
	resp := new(skepv1.SetVariablesResponse)
	_, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if err := scope.CheckStack(ctx, s, stack); err != nil {
			return err
		}
		if err := featurelevel.Require(s, feature.LevelReleases, "stored variables"); err != nil {
			return err
		}
		before := variables.Records().Get(s, stack).GetValues()
		after, err := apply(before, req)
		resp.Changed = !maps.Equal(before, after.GetValues())
		switch {
		case err != nil || !resp.GetChanged():
			return err
		case len(after.GetValues()) == 0:
			return tx.Remove(model.Resources, variables.Records().Resource(s, stack).GetId())
		}
		return variables.Records().Put(tx, o.random, stack, after)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// apply returns the variables after a request.
func apply(before map[string]string, req *skepv1.SetVariablesRequest) (*skepv1.StackVariables, error) {
	after := &skepv1.StackVariables{Stack: req.GetStack(), Values: map[string]string{}}
	maps.Copy(after.GetValues(), before)
	for _, name := range req.GetRemove() {
		if _, exists := before[name]; !exists {
			return nil, model.Errorf(model.NotFound, "stack %s has no variable %.40q: `skep env ls %[1]s` lists them", req.GetStack(), name)
		}
		delete(after.GetValues(), name)
	}
	for name, value := range req.GetSet() {
		if err := variables.CheckOne(name, value); err != nil {
			return nil, err
		}
		after.Values[name] = value
	}
	return after, variables.CheckSize(after)
}
