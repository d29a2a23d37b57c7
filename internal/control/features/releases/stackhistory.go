package releases

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ListStackRevisions implements skepv1.HistoryServer.
func (h *History) ListStackRevisions(
	ctx context.Context, req *skepv1.ListStackRevisionsRequest,
) (*skepv1.ListStackRevisionsResponse, error) {
	s, err := h.ops.State().Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list, err := StackRevisions(s, req.GetStack(), callersDiffer(ctx, s))
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.ListStackRevisionsResponse{Revisions: list}, nil
}

// StackRevisions returns a stack's revisions with their changes, newest first.
func StackRevisions(s *store.Snapshot, stack string, differ Differ) ([]*skepv1.StackRevisionInfo, error) {
	list, err := stackRevisions(s, stack)
	if err != nil {
		return nil, err
	}
	current := history.CurrentOfStack(s, stack, list)
	var out []*skepv1.StackRevisionInfo
	for i, r := range list {
		info := &skepv1.StackRevisionInfo{
			Number: r.Number, At: r.At, Who: r.Who, Message: r.Message, Current: i == current, Incomplete: r.Incomplete, Unstable: r.Unstable,
		}
		if i+1 < len(list) {
			info.Steps = stackSteps(s, list[i+1].Specs, r.Specs, differ)
		}
		out = append(out, info)
	}
	return out, nil
}

func stackRevisions(s *store.Snapshot, stack string) ([]history.StackRevision, error) {
	list := history.OfStack(s, stack)
	if len(list) > 0 {
		return list, nil
	}
	for service := range s.ServicesOfStack(stack) {
		if stackname.FromLabel(service.GetSpec().GetAnnotations()) == stack {
			return nil, nil // the stack exists but has no recorded revisions yet
		}
	}
	return nil, model.NotFoundError("stack", stack)
}

// stackSteps returns the differences between the services of two revisions.
func stackSteps(s *store.Snapshot, from, to []*api.ServiceSpec, differ Differ) []*skepv1.PlannedStep {
	named := func(list []*api.ServiceSpec, name string) *api.ServiceSpec {
		i := slices.IndexFunc(list, func(spec *api.ServiceSpec) bool { return spec.GetAnnotations().GetName() == name })
		if i < 0 {
			return nil
		}
		return list[i]
	}
	var steps []*skepv1.PlannedStep
	add := func(action, name string, changes []*skepv1.SettingChange) {
		steps = append(steps, &skepv1.PlannedStep{Kind: "service", Name: name, Action: action, Changes: changes})
	}
	for _, spec := range to {
		name := spec.GetAnnotations().GetName()
		old := named(from, name)
		if old == nil {
			add(specdiff.PlanCreate, name, nil)
		} else if changes := differ(s, old, spec); len(changes) > 0 {
			add(specdiff.PlanUpdate, name, changes)
		}
	}
	for _, spec := range from {
		if name := spec.GetAnnotations().GetName(); named(to, name) == nil {
			add(specdiff.PlanRemove, name, nil)
		}
	}
	return steps
}
