package releases

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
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
	list, err := StackRevisions(s, req.GetStack())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.ListStackRevisionsResponse{Revisions: list}, nil
}

// StackRevisions returns a stack's revisions with their changes, newest first.
func StackRevisions(s *store.Snapshot, stack string) ([]*skepv1.StackRevisionInfo, error) {
	list, err := stackRevisions(s, stack)
	if err != nil {
		return nil, err
	}
	current := history.CurrentOfStack(s, stack, list)
	var out []*skepv1.StackRevisionInfo
	for i, r := range list {
		info := &skepv1.StackRevisionInfo{
			Number: r.Number, At: r.At, Who: r.Who, Message: r.Message, Current: i == current, Incomplete: r.Incomplete,
		}
		if i+1 < len(list) {
			info.Steps = stackSteps(s, list[i+1].Specs, r.Specs)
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
func stackSteps(s *store.Snapshot, from, to []*api.ServiceSpec) []*skepv1.PlannedStep {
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
		} else if changes := settingChanges(s, old, spec); len(changes) > 0 {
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

// ReturnStackTo implements skepv1.HistoryServer. It carries out a plan like any other: services that came later are
// removed, and removed ones are created again.
func (h *History) ReturnStackTo(ctx context.Context, req *skepv1.ReturnStackToRequest) (*skepv1.ReturnStackToResponse, error) {
	s, err := h.ops.State().Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	r, err := stackRevision(s, req.GetStack(), req.GetNumber())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := &skepv1.ReturnStackToResponse{Number: r.Number, RolloutIds: map[string]uint64{}}
	var wanted [][]byte
	for i, spec := range r.Specs {
		r.Specs[i] = versions.Restored(s, spec)
		data, err := proto.Marshal(r.Specs[i])
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		wanted = append(wanted, data)
	}
	resp.Plan, err = h.Plans.plan(ctx, &skepv1.PlanStackRequest{Stack: req.GetStack(), Prune: true, Services: wanted}, true)
	if err != nil || req.GetDryRun() {
		return resp, err
	}
	if req.GetPlanId() != "" && req.GetPlanId() != resp.GetPlan().GetId() {
		return nil, wire.ToStatus(model.Errorf(model.Precondition,
			"plan %s is out of date: stack %s was modified in the meantime. Nothing was changed", req.GetPlanId(), req.GetStack()))
	}
	for _, step := range resp.GetPlan().GetSteps() {
		if step.GetAction() == specdiff.PlanRefuse {
			return nil, wire.ToStatus(model.Errorf(model.Precondition, "the swarm refuses %s %s, and nothing was changed: %s",
				step.GetKind(), step.GetName(), step.GetRefusal()))
		}
	}
	if resp.GetPlan().GetSupersedes() { // also if the rollback changes no service
		cancel := &skepv1.CancelDeploymentRequest{Stack: req.GetStack()}
		if err := NewDeployments(h.ops.State().Unscoped(), rand.Reader).cancel(ctx, cancel, "rolled the stack back"); err != nil {
			return nil, err
		}
	}
	for _, step := range resp.GetPlan().GetSteps() {
		i := slices.IndexFunc(r.Specs, func(spec *api.ServiceSpec) bool { return spec.GetAnnotations().GetName() == step.GetName() })
		var spec *api.ServiceSpec
		if i >= 0 {
			spec = r.Specs[i]
		}
		id, err := h.applyStep(ctx, s, step, spec)
		if err != nil {
			return nil, err
		}
		if id != 0 {
			resp.RolloutIds[step.GetName()] = id
		}
	}
	return resp, nil
}

// stackRevision returns a revision of a stack; number zero is the last one that ran before the current one.
func stackRevision(s *store.Snapshot, stack string, number uint64) (history.StackRevision, error) {
	list, err := stackRevisions(s, stack)
	if err != nil {
		return history.StackRevision{}, err
	}
	wanted := slices.IndexFunc(list, func(r history.StackRevision) bool { return r.Number == number })
	if number == 0 {
		current := history.CurrentOfStack(s, stack, list)
		wanted = lastThatRan(current, len(list), func(i int) bool { return !list[i].Incomplete }, func(i int) bool {
			return current < 0 || !slices.EqualFunc(list[i].Specs, list[current].Specs, func(then, now *api.ServiceSpec) bool {
				return history.Same(versions.Restored(s, then), now)
			})
		})
		if wanted < 0 {
			return history.StackRevision{},
				model.Errorf(model.Precondition, "the swarm remembers nothing of stack %s that ran before its current revision: "+
					"`skep history %s` lists the revisions, and `skep rollback SERVICE` returns a service to its last version that ran",
					stack, stack)
		}
	}
	if wanted < 0 {
		return history.StackRevision{}, model.Errorf(model.NotFound,
			"the swarm remembers no revision %d of stack %s: `skep history %s` lists those that it does", number, stack, stack)
	}
	return list[wanted], nil
}

// applyStep executes one step of a rollback plan. before is the state that the plan was computed from. It returns the
// ID of the rollout of an updated service.
func (h *History) applyStep(ctx context.Context, before *store.Snapshot, step *skepv1.PlannedStep, spec *api.ServiceSpec) (uint64, error) {
	old := before.Service(before.IDByName(model.Services, step.GetName()))
	switch {
	case step.GetAction() == specdiff.PlanRemove:
		_, err := h.ops.RemoveService(admission.Restoring(ctx), &api.RemoveServiceRequest{ServiceId: old.GetId()})
		return 0, err
	case step.GetAction() == specdiff.PlanCreate:
		_, err := h.ops.CreateService(admission.Restoring(admission.SkipImageAccess(ctx)), &api.CreateServiceRequest{Spec: spec})
		return 0, err
	case step.GetAction() != specdiff.PlanUpdate:
		return 0, nil
	}
	return h.restoreService(ctx, old, spec)
}

// restoreService restores an earlier spec of a service, keeping its current registry credentials. The controllers also
// write to services, so it retries on a version conflict as long as the spec itself is unchanged.
func (h *History) restoreService(ctx context.Context, seen *api.Service, spec *api.ServiceSpec) (uint64, error) {
	spec = model.Clone(spec)
	if c := spec.GetTask().GetContainer(); c != nil {
		c.PullOptions = seen.GetSpec().GetTask().GetContainer().GetPullOptions()
	}
	const attempts = 5
	for attempt := 1; ; attempt++ {
		now, _, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, seen.GetId())
		if err != nil {
			return 0, wire.ToStatus(err)
		}
		if !proto.Equal(autoscale.Unscaled(now.GetSpec()), autoscale.Unscaled(seen.GetSpec())) {
			return 0, wire.ToStatus(model.Errorf(model.Precondition, "service %s was modified concurrently", model.NameOf(seen)))
		}
		id, err := h.restore(ctx, now.GetId(), now.GetMeta().GetVersion(), spec)
		if err == nil || !strings.Contains(err.Error(), model.ErrSequence.Text) || attempt == attempts {
			return id, err
		}
	}
}
