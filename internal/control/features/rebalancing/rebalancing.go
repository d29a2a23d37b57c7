// Package rebalancing serves `skep rebalance`. Each request starts the moves that can start now, so a client repeats it
// until none are left. Package core/task/rebalance decides; there is no state here.
package rebalancing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.MovesServer.
type Server struct {
	skepv1.UnimplementedMovesServer

	state txn.State
}

// New returns a Server.
func New(all replica.State) *Server { return &Server{state: txn.New(all)} }

// Rebalance implements skepv1.MovesServer.
func (r *Server) Rebalance(ctx context.Context, req *skepv1.RebalanceRequest) (*skepv1.RebalanceResponse, error) {
	s, err := r.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	services, named, err := selected(s, req.GetTargets())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	// The plan is made outside the transaction, which would hold up other writes for as long.
	plan := rebalance.Rebalance(preview.Moves(s, time.Now()), services, named)
	resp := &skepv1.RebalanceResponse{Running: describe(s, plan.Running), Planned: describe(s, plan.Planned)}
	for _, k := range plan.Skipped {
		resp.Skipped = append(resp.Skipped, &skepv1.SkippedService{
			Service: model.NameOf(k.Service), Reason: k.Reason, FailedOn: model.NodeName(k.FailedOn),
		})
	}
	if req.GetDryRun() || len(plan.Next) == 0 {
		return resp, nil
	}
	var started []rebalance.Move
	err = r.state.Update(ctx, func(tx *store.Tx) error {
		started = slices.DeleteFunc(slices.Clone(plan.Next), func(m rebalance.Move) bool {
			return tx.Snapshot().Task(m.Task.GetId()).GetMeta().GetVersion().GetIndex() != m.Task.GetMeta().GetVersion().GetIndex()
		})
		return tx.Apply(rebalance.Requests(started))
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp.Started = describe(s, started)
	return resp, nil
}

// selected returns the services that targets name, each a service or a stack, and which of them were named singly.
// Without targets, it returns all replicated services.
func selected(s *store.Snapshot, targets []string) (services []*api.Service, named map[string]bool, err error) {
	named, stacks := map[string]bool{}, map[string]bool{}
	all := slices.Collect(s.Services())
	stackOf := func(v *api.Service) string { return stackname.FromLabel(v.GetSpec().GetAnnotations()) }
	for _, target := range targets {
		switch service := s.Service(cmp.Or(s.IDByName(model.Services, target), target)); {
		case service != nil:
			named[service.GetId()] = true
		case target != "" && slices.ContainsFunc(all, func(v *api.Service) bool { return stackOf(v) == target }):
			stacks[target] = true
		default:
			return nil, nil, model.Errorf(model.NotFound, "there is no service or stack %s: `skep ls` lists them", target)
		}
	}
	return slices.DeleteFunc(all, func(v *api.Service) bool {
		return !named[v.GetId()] && (v.GetSpec().GetReplicated() == nil || len(targets) > 0 && !stacks[stackOf(v)])
	}), named, nil
}

func describe(s *store.Snapshot, list []rebalance.Move) []*skepv1.TaskMove {
	var out []*skepv1.TaskMove
	for _, m := range list {
		out = append(out, &skepv1.TaskMove{
			TaskId: m.Task.GetId(), Task: model.SlotName(m.Task), Service: m.Task.GetServiceAnnotations().GetName(),
			From: model.NodeName(s.Node(m.Task.GetNodeId())), To: model.NodeName(s.Node(m.Target)),
		})
	}
	return out
}
