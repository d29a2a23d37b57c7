package rollback

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/variables"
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

// addFailedValues adds the keys of the values that have failed in a service since it had an earlier spec.
func addFailedValues(failed map[string]bool, s *store.Snapshot, service *api.Service, earlier *api.ServiceSpec) {
	var names []string
	if FailedRotation(s, service) && hasFailed(s, service) {
		// The previous spec is the last that has worked. An earlier one may have a value that was replaced for a reason.
		outdated := history.NewValues(earlier, service.GetPreviousSpec())
		names = slices.DeleteFunc(history.NewValues(service.GetPreviousSpec(), service.GetSpec()), func(name string) bool {
			return slices.Contains(outdated, name)
		})
	}
	hasReturned := rollout.CurrentOf(s, service).GetKind() == rollout.AutomaticRollback
	for _, r := range secretsOf(earlier) {
		isBackInUse := hasReturned && history.RotatedAway(s, r) && model.UsesSecret(service.GetSpec().GetTask().GetContainer(), r.GetSecretId())
		if isBackInUse || slices.Contains(names, r.GetSecretName()) {
			failed[valueKey(s, r)] = true
		}
	}
}

// failedValues returns the keys of the values that have failed in any service since a revision. They return in all.
func (sc *scope) failedValues(target history.StackRevision) map[string]bool {
	failed := map[string]bool{}
	for _, spec := range target.Specs {
		if service := sc.services[spec.GetAnnotations().GetName()]; service != nil {
			addFailedValues(failed, sc.s, service, spec)
		}
	}
	return failed
}

// restored returns the spec that a rollback to a revision writes. service is nil if it has been removed. returns selects
// the secrets that get the values of the revision.
func restored(
	s *store.Snapshot, service *api.Service, revision *api.ServiceSpec, returns func(*api.SecretReference) bool,
) *api.ServiceSpec {
	if service != nil {
		revision = releasedefaults.Keep(service.GetSpec(), adoptedspec.Keep(service.GetSpec(), revision))
	}
	returnsAll := undoesFailedRotation(s, service, revision)
	spec := WithCurrentPayloads(s, revision)
	for i, r := range secretsOf(spec) {
		then := secretsOf(revision)[i]
		if (returnsAll || returns(then)) && s.Whole().Secret(then.GetSecretId()) != nil {
			r.SecretId = then.GetSecretId()
			continue
		}
		// A service that was rolled back to a former value keeps it: the current value may have caused the failure.
		for _, now := range secretsOf(service.GetSpec()) {
			if now.GetSecretName() == r.GetSecretName() && !history.FollowsRelease(s, r) {
				r.SecretId = now.GetSecretId()
			}
		}
	}
	return spec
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
		switch isKept := slices.Contains(kept, name); {
		case isKept && former == nil:
			p.Kept = keepValue(p.Kept, name)
			step.Notes = append(step.Notes, "secret "+name+" keeps its value: the swarm no longer has the earlier one")
		case isKept:
			p.Kept = keepValue(p.Kept, name)
			step.Notes = append(step.Notes, "secret "+name+" keeps its value; --secrets restores the earlier one")
		case step.Writes && history.RotatedAway(sc.s, r):
			step.Notes = append(step.Notes, "secret "+name+" gets its earlier value"+p.howToKeep(sc.s, former))
		}
	}
}

// howToKeep says how to prevent that the next deployment replaces a restored value again, if it would. A plan says
// that once for each variable, because running the command twice would undo it.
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
