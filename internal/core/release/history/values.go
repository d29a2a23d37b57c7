package history

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// DeployedIndex is the key of the index in which a secret of a stack has the ValueDigest of what was deployed last.
const DeployedIndex = "skep.deployed"

// ValueDigest returns the digest of a secret's value.
func ValueDigest(secret *api.Secret) string {
	sum := sha256.Sum256(slices.Concat([]byte(model.NameOf(secret)+"\x00"), secret.GetSpec().GetData()))
	return hex.EncodeToString(sum[:16])
}

// DeployedValues is NewValues without the secrets whose current value comes from a rotation, and not from a deployment.
func DeployedValues(s *store.Snapshot, from, to *api.ServiceSpec) []string {
	return slices.DeleteFunc(NewValues(from, to), func(name string) bool {
		current := s.Secret(s.IDByName(model.Secrets, name))
		return !slices.ContainsFunc(current.GetSpec().GetAnnotations().GetIndices(), func(e *api.IndexEntry) bool {
			return e.GetKey() == DeployedIndex && e.GetVal() == ValueDigest(current)
		})
	})
}

// HasFailedWith reports whether a service has had the value of a secret with an ID, and has never worked with it.
func HasFailedWith(s *store.Snapshot, service *api.Service, secretID string) bool {
	hasHad, hasWorked := outcomeWith(s, service, secretID)
	return hasHad && !hasWorked && !workload.RunsToCompletion(service.GetSpec()) // a rotation does not run a job
}

func outcomeWith(s *store.Snapshot, service *api.Service, secretID string) (hasHad, hasWorked bool) {
	for _, r := range WithVerdicts(s, service) {
		if model.UsesSecret(r.Spec.GetTask().GetContainer(), secretID) {
			hasHad, hasWorked = true, hasWorked || !r.Incomplete && !r.Unstable
		}
	}
	return hasHad, hasWorked
}

// ValueHasWorked reports whether a service has worked with the current or a former value of a secret, and none has only
// failed with it.
func ValueHasWorked(s *store.Snapshot, value *api.Secret) (hasWorked bool) {
	s = s.Whole()
	name := cmp.Or(secretspec.FormerValueOf(value), model.NameOf(value))
	isOfSecret := func(r *api.SecretReference) bool { return r.GetSecretName() == name }
	for service := range s.Services() {
		if !slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetSecrets(), isOfSecret) {
			continue
		}
		if HasFailedWith(s, service, value.GetId()) || hasFailedElsewhere(s, service, value) {
			return false
		}
		_, works := outcomeWith(s, service, value.GetId())
		hasWorked = hasWorked || works
	}
	return hasWorked
}

// hasFailedElsewhere reports whether a service has got the value of a variable in the same revision of its stack as
// another that has only failed with it, although its image was the same. Each has a secret of its own for the variable.
func hasFailedElsewhere(s *store.Snapshot, service *api.Service, value *api.Secret) bool {
	variableOf := func(secret *api.Secret) string {
		return secret.GetSpec().GetAnnotations().GetLabels()[secretspec.VariableLabel]
	}
	var since uint64
	for _, r := range Of(s, service.GetId()) {
		if model.UsesSecret(r.Spec.GetTask().GetContainer(), value.GetId()) {
			since = r.stack
		}
	}
	if variableOf(value) == "" || since == 0 {
		return false
	}
	for other := range s.ServicesOfStack(stackOf(service.GetSpec())) {
		isTroubled := slices.ContainsFunc(rollout.Of(s, other).GetRollouts(), func(r *skepv1.Rollout) bool { return r.GetCause() != nil })
		if !isTroubled { // which spares reading its revisions
			continue
		}
		revisions := Of(s, other.GetId())
		at := slices.IndexFunc(revisions, func(r Revision) bool { return r.stack == since })
		if at < 0 || at+1 == len(revisions) {
			continue
		}
		now, before := revisions[at].Spec.GetTask().GetContainer(), revisions[at+1].Spec.GetTask().GetContainer()
		for _, ref := range now.GetSecrets() {
			isOfVariable := variableOf(s.Secret(s.IDByName(model.Secrets, ref.GetSecretName()))) == variableOf(value)
			if isOfVariable && now.GetImage() == before.GetImage() && HasFailedWith(s, other, ref.GetSecretId()) {
				return true
			}
		}
	}
	return false
}

// ValueOfWorkingRelease returns the ID of the value that a secret of a stack had in the last release that worked before
// the current one, or "". The current one may yet turn out to be bad.
func ValueOfWorkingRelease(s *store.Snapshot, secret *api.Secret) string {
	stack := stackname.FromLabel(secret.GetSpec().GetAnnotations())
	_, record := stackRecord(s, stack)
	if len(record.GetWorking()) == 0 {
		return ""
	}
	isOfSecret := func(r *api.SecretReference) bool { return r.GetSecretName() == model.NameOf(secret) }
	for service := range s.ServicesOfStack(stack) {
		if !slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetSecrets(), isOfSecret) {
			continue
		}
		for _, r := range Of(s, service.GetId()) {
			references := r.Spec.GetTask().GetContainer().GetSecrets()
			if at := slices.IndexFunc(references, isOfSecret); at >= 0 && r.stack <= record.GetWorking()[0] {
				return references[at].GetSecretId()
			}
		}
	}
	return ""
}

// FormerValues returns the former values of a secret, in the order in which they were replaced, the last first.
func FormerValues(s *store.Snapshot, name string) (list []*api.Secret) {
	for o := range s.All(model.Secrets) {
		if value, _ := o.(*api.Secret); secretspec.FormerValueOf(value) == name {
			list = append(list, value)
		}
	}
	slices.SortFunc(list, func(a, b *api.Secret) int {
		return cmp.Compare(b.GetMeta().GetVersion().GetIndex(), a.GetMeta().GetVersion().GetIndex())
	})
	return list
}

// LastWorkingValue returns the newest former value of a secret that has worked, or nil.
func LastWorkingValue(s *store.Snapshot, name string) *api.Secret {
	for _, value := range FormerValues(s, name) {
		if ValueHasWorked(s, value) {
			return value
		}
	}
	return nil
}
