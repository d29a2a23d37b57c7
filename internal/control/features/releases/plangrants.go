package releases

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

// listMissingGrants adds to the steps of a stack's services all grants that they lack. A refusal has only its first cause,
// and a service is not checked at all once an object that it may refer to was refused.
func (t *stackTrial) listMissingGrants() {
	if t.stack == "" || t.rollback {
		return
	}
	for _, asked := range t.asked {
		name := asked.GetAnnotations().GetName()
		step := t.stepOf("service", name)
		if step.GetAction() != specdiff.PlanRefuse && !t.refused {
			continue
		}
		old := t.before.Service(t.before.IDByName(model.Services, name))
		step.MissingGrants = admission.MissingGrants(t.ctx, t.State().Unscoped().View(), old, t.intended(old.GetSpec(), asked))
		for _, g := range step.GetMissingGrants() {
			if g.GetKind() == grants.Network && step.GetRefusal() == model.NotFoundError("network", g.GetName()).Error() {
				step.Refusal, step.Denied = admission.UngrantedNetwork(g).Error(), true
			}
		}
		if err := grants.Missing(t.steps).CheckNesting(); err != nil { // with the paths of the services before it
			step.Action, step.Refusal, step.Denied, step.MissingGrants = specdiff.PlanRefuse, err.Error(), true, nil
		}
	}
}

// stepOf returns the step of an object, or nil.
func (t *stackTrial) stepOf(kind, name string) *skepv1.PlannedStep {
	if i := slices.IndexFunc(t.steps, func(s *skepv1.PlannedStep) bool { return s.GetKind() == kind && s.GetName() == name }); i >= 0 {
		return t.steps[i]
	}
	return nil
}

// intended returns the spec that a service would get if nothing were refused, so that it can be compared with old. A
// secret or config whose new value was refused has no ID in it.
func (t *stackTrial) intended(old, asked *api.ServiceSpec) *api.ServiceSpec {
	spec := model.Clone(asked)
	_ = t.resolve(spec)                                // a missing object counts as a change
	_ = admission.Complete(t.ctx, t.before, old, spec) // it fails only for a user who cannot plan
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		if t.stepOf("secret", r.GetSecretName()).GetDenied() {
			r.SecretId = ""
		}
	}
	for _, r := range spec.GetTask().GetContainer().GetConfigs() {
		if t.stepOf("config", r.GetConfigName()).GetDenied() {
			r.ConfigId = ""
		}
	}
	return spec
}
