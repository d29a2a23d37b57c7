package releases

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// PlanRotation previews a rotation or its rollback on a copy of the state.
func (r *Rotation) PlanRotation(ctx context.Context, req *skepv1.PlanRotationRequest) (*skepv1.StackPlan, error) {
	before, err := r.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	secret, err := rotatable(before, req.GetSecretId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	state := replica.NewMemory(before.Whole())
	var done *skepv1.RotateSecretResponse
	if trial := NewRotation(state, r.random); req.GetRollback() {
		done, err = trial.Rollback(ctx, &skepv1.RollbackSecretRequest{SecretId: secret.GetId(), Skip: req.GetSkip()})
	} else {
		done, err = trial.Rotate(ctx,
			&skepv1.RotateSecretRequest{SecretId: secret.GetId(), Data: secret.GetSpec().GetData(), Skip: req.GetSkip()})
	}
	if err != nil {
		return nil, err
	}
	if done.GetUnchanged() {
		return new(skepv1.StackPlan), nil
	}
	t := &stackTrial{Ops: ops.New(ops.Config{State: state}), before: before}
	changes := versions.Secrets().ContentChange(before, secret, done.GetVersion())
	t.add("secret", model.NameOf(secret), specdiff.PlanUpdate, nil).Changes = changes
	for _, site := range routes.Sites(before) {
		if site.UsersSecret.GetId() == secret.GetId() || site.CertificateSecret.GetId() == secret.GetId() {
			t.add("routes of service", site.Name(), specdiff.PlanUpdate, nil).Note = "routers get the value at once"
		}
	}
	for _, s := range done.GetServices() {
		step := t.add("service", s.GetName(), specdiff.PlanUpdate, nil)
		switch {
		case s.GetJob():
			step.Note = "the job gets the value with its next run"
		case s.GetSkipped():
			step.Note = "its running tasks keep their value, and later ones get the new value"
		default:
			t.compare(step, before.Service(s.GetId()), state.View().Service(s.GetId()))
			step.Changes = nil // the secret's step has them
		}
	}
	slices.SortStableFunc(t.steps[1:], func(a, b *skepv1.PlannedStep) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return &skepv1.StackPlan{Steps: t.steps}, nil
}
