package ops

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// Restore writes the services of a rollback in one transaction, which ends with last. It fails if one of them has got
// another spec since the plan, or if version is not nil and is not theirs.
func (o *Ops) Restore(ctx context.Context, plan *rollback.Plan, version *api.Version, last func(*store.Tx) error) error {
	ctx = admission.Restoring(admission.SkipImageAccess(ctx))
	write := func(tx *store.Tx) error {
		if err := checkUnmodified(tx.Snapshot(), plan); err != nil {
			return err
		}
		for _, step := range plan.Steps { // first, because they may have the ports and routes of the others
			if step.Writes && step.Spec == nil {
				if err := tx.Remove(model.Services, step.Service.GetId()); err != nil {
					return err
				}
			}
		}
		for _, step := range plan.Steps {
			if step.Writes && step.Spec != nil {
				if err := o.restore(ctx, tx, step, version); err != nil {
					return err
				}
			}
		}
		return nil
	}
	_, err := o.state.CommitWith(ctx, write, last)
	return err
}

// checkUnmodified fails if a service has got another spec since a plan. That includes those which the plan does not write,
// because the rollback would succeed while they run another release.
func checkUnmodified(s *store.Snapshot, plan *rollback.Plan) error {
	for _, step := range plan.Steps {
		if step.Service == nil || step.Stays {
			continue
		}
		now := s.Service(step.Service.GetId())
		if now == nil || !proto.Equal(autoscale.Unscaled(now.GetSpec()), autoscale.Unscaled(step.Service.GetSpec())) {
			return model.Errorf(model.Precondition, "service %s was modified concurrently, and nothing was changed: try again", step.Name)
		}
	}
	return nil
}

// restore creates or updates the service of a step, with its current registry credentials.
func (o *Ops) restore(ctx context.Context, tx *store.Tx, step *rollback.Step, version *api.Version) error {
	spec := model.Clone(step.Spec)
	if err := admission.ValidateService(spec); err != nil {
		return err
	}
	if step.Service == nil {
		id, err := o.newID()
		if err == nil {
			_, err = createService(ctx, tx, id, autoscale.Keep(nil, spec))
		}
		return err
	}
	now := tx.Snapshot().Service(step.Service.GetId())
	if c := spec.GetTask().GetContainer(); c != nil {
		c.PullOptions = now.GetSpec().GetTask().GetContainer().GetPullOptions()
	}
	req := &api.UpdateServiceRequest{ServiceId: now.GetId(), ServiceVersion: cmp.Or(version, now.GetMeta().GetVersion())}
	_, err := updateService(ctx, tx, req, spec)
	return err
}
