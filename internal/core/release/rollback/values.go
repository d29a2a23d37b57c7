package rollback

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// This file decides which values of secrets return. An old value may have leaked, or the database may have the new one. So
// one returns only on request, or if the new value has failed.

func secretsOf(spec *api.ServiceSpec) []*api.SecretReference {
	return spec.GetTask().GetContainer().GetSecrets()
}

// valueKey identifies the value of a reference within its stack. Services may have separate secrets for one variable.
func valueKey(s *store.Snapshot, r *api.SecretReference) string {
	current := s.Secret(s.IDByName(model.Secrets, r.GetSecretName()))
	return cmp.Or(current.GetSpec().GetAnnotations().GetLabels()[secretspec.VariableLabel], r.GetSecretName())
}

// WithCurrentPayloads returns a copy of a spec that refers to what its secrets and configs are now, where they have
// been rotated, or removed and created again. The secrets named in except keep their values, if those still exist.
func WithCurrentPayloads(s *store.Snapshot, spec *api.ServiceSpec, except ...string) *api.ServiceSpec {
	if spec == nil {
		return nil
	}
	spec = model.Clone(spec)
	for _, r := range secretsOf(spec) {
		if s.Whole().Secret(r.GetSecretId()) == nil || history.RotatedAway(s, r) && !slices.Contains(except, r.GetSecretName()) {
			r.SecretId = cmp.Or(s.IDByName(model.Secrets, r.GetSecretName()), r.GetSecretId())
		}
	}
	for _, r := range spec.GetTask().GetContainer().GetConfigs() {
		if s.Whole().Config(r.GetConfigId()) == nil {
			r.ConfigId = cmp.Or(s.IDByName(model.Configs, r.GetConfigName()), r.GetConfigId())
		}
	}
	return spec
}

// OnlyRotated reports whether the templates of two specs differ at most in the values of their secrets.
func OnlyRotated(s *store.Snapshot, a, b *api.ServiceSpec) bool {
	a, b = model.Clone(a), model.Clone(b)
	for _, r := range slices.Concat(secretsOf(a), secretsOf(b)) {
		if !history.FollowsRelease(s, r) {
			r.SecretId = ""
		}
	}
	return orch.SameTemplate(a, b)
}

// FailedRotation reports whether a service's last change has not succeeded, and was a rotation or brought a new value
// of a secret.
func FailedRotation(s *store.Snapshot, service *api.Service) bool {
	was, is := service.GetPreviousSpec(), service.GetSpec()
	rotated := history.NewValues(was, is)
	brought := slices.ContainsFunc(secretsOf(was), func(r *api.SecretReference) bool {
		return history.RotatedAway(s, r) && slices.Contains(rotated, r.GetSecretName())
	})
	return history.Incomplete(s, service) && (brought || OnlyRotated(s, was, is))
}

// undoesFailedRotation reports whether an earlier spec of a service, which may be nil, is the one before its
// FailedRotation.
func undoesFailedRotation(s *store.Snapshot, service *api.Service, earlier *api.ServiceSpec) bool {
	return FailedRotation(s, service) && orch.SameTemplate(earlier, service.GetPreviousSpec())
}

// failedValues returns the keys of the secrets whose current value has failed in any service. They return in all.
func (sc *scope) failedValues() map[string]bool {
	if sc.failed != nil {
		return sc.failed
	}
	sc.failed = map[string]bool{}
	for _, service := range sc.services {
		isFailing := hasFailed(sc.s, service) || sc.Trigger == ByFailureAction
		for _, r := range secretsOf(service.GetSpec()) {
			current := sc.s.IDByName(model.Secrets, r.GetSecretName())
			hasReturned := r.GetSecretId() != current
			if (isFailing || hasReturned) && !history.FollowsRelease(sc.s, r) && history.HasFailedWith(sc.s, service, current) {
				sc.failed[valueKey(sc.s, r)] = true
			}
		}
	}
	return sc.failed
}

// replacementOf returns the last value of a secret that has worked if the current one has failed, and otherwise nil.
func (sc *scope) replacementOf(r *api.SecretReference) *api.Secret {
	if !sc.failedValues()[valueKey(sc.s, r)] {
		return nil
	}
	value, isKnown := sc.working[r.GetSecretName()]
	if !isKnown {
		value = history.LastWorkingValue(sc.s, r.GetSecretName())
		sc.working[r.GetSecretName()] = value
	}
	return value
}

// restored returns the spec that a rollback to a revision writes. service is nil if it has been removed.
func (sc *scope) restored(service *api.Service, revision *api.ServiceSpec) *api.ServiceSpec {
	if service != nil {
		revision = releasedefaults.Keep(service.GetSpec(), adoptedspec.Keep(service.GetSpec(), revision))
		revision = anonymous.Keep(service.GetSpec(), revision)
	}
	spec := WithCurrentPayloads(sc.s, revision)
	undoesRotation := undoesFailedRotation(sc.s, service, revision)
	for i, r := range secretsOf(spec) {
		then := secretsOf(revision)[i]
		working := sc.replacementOf(then)
		switch exists := sc.s.Whole().Secret(then.GetSecretId()) != nil; {
		case sc.Secrets && exists:
			r.SecretId = then.GetSecretId()
		case working != nil:
			r.SecretId = working.GetId()
		case undoesRotation && exists:
			r.SecretId = then.GetSecretId()
		case !history.FollowsRelease(sc.s, r):
			// A service that was rolled back to a former value keeps it: the current value may have caused the failure.
			r.SecretId = cmp.Or(secretIn(service.GetSpec(), r.GetSecretName()).GetSecretId(), r.GetSecretId())
		}
	}
	return spec
}

// secretIn returns the reference of a spec to the secret with a name, or nil.
func secretIn(spec *api.ServiceSpec, name string) *api.SecretReference {
	for _, r := range secretsOf(spec) {
		if r.GetSecretName() == name {
			return r
		}
	}
	return nil
}

// keepValue names a secret that keeps its value, once.
func keepValue(kept []*skepv1.KeptService, secret string) []*skepv1.KeptService {
	if slices.ContainsFunc(kept, func(k *skepv1.KeptService) bool { return k.GetName() == secret }) {
		return kept
	}
	return append(kept, &skepv1.KeptService{Name: secret, Reason: "it is the value of a secret"})
}

// noteValues names the secrets of a step that do not get the values of the target, and those that get a former one.
func (sc *scope) noteValues(p *Plan, step *Step, target *api.ServiceSpec) {
	kept := history.NewValues(target, step.Spec)
	for _, r := range secretsOf(target) {
		name, former := r.GetSecretName(), sc.s.Secret(r.GetSecretId())
		written, isKept := secretIn(step.Spec, name), slices.Contains(kept, name)
		isCurrent := written.GetSecretId() == secretIn(step.Service.GetSpec(), name).GetSecretId()
		switch {
		case step.Writes && history.RotatedAway(sc.s, written) && (!isKept || !isCurrent):
			step.Notes = append(step.Notes, "secret "+name+" gets its earlier value"+p.howToKeep(sc.s, sc.s.Secret(written.GetSecretId())))
		case isKept && former == nil:
			p.Kept = keepValue(p.Kept, name)
			step.Notes = append(step.Notes, "secret "+name+" keeps its value: the swarm no longer has the earlier one")
		case isKept:
			p.Kept = keepValue(p.Kept, name)
			step.Notes = append(step.Notes, "secret "+name+" keeps its value; --secrets restores the earlier one")
		}
	}
}

// howToKeep says how to prevent that the next deployment replaces a restored value again, if it would. A plan says
// that once for each variable.
func (p *Plan) howToKeep(s *store.Snapshot, former *api.Secret) string {
	if former == nil || !variables.Fills(s, former) {
		return ""
	}
	advice := variables.RestoreAdvice(s, former)
	if advice == "" || slices.Contains(p.advised, advice) {
		return ""
	}
	p.advised = append(p.advised, advice)
	return "; before the next deployment, " + advice
}
