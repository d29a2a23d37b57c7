package versions

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps the secrets and configs in the target of a rollback up to date. It refers to the current values of
// rotated secrets, unless the new value was introduced by the unsuccessful update itself.

// refreshedVersion is the version of a previous spec that has been changed. No service has been written at this index of
// the log, so older leaders, which restore the version with the spec, do not take existing tasks for up to date.
const refreshedVersion = 1

// RefreshPrevious points a service's previous spec at the current values of its secrets, and reports whether that
// changed it. The secrets named in except keep their values, if those still exist.
func RefreshPrevious(s *store.Snapshot, service *api.Service, except ...string) bool {
	previous := withCurrentPayloads(s, service.GetPreviousSpec(), except...)
	if proto.Equal(previous, service.GetPreviousSpec()) {
		return false
	}
	service.PreviousSpec, service.PreviousSpecVersion = previous, &api.Version{Index: refreshedVersion}
	return true
}

// withCurrentPayloads returns a copy of a spec that refers to what its secrets and configs are now, where they have
// been rotated, or removed and created again.
func withCurrentPayloads(s *store.Snapshot, spec *api.ServiceSpec, except ...string) *api.ServiceSpec {
	if spec == nil {
		return nil
	}
	spec = model.Clone(spec)
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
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

// onlyRotated reports whether the templates of two specs differ at most in the values of their secrets.
func onlyRotated(s *store.Snapshot, a, b *api.ServiceSpec) bool {
	a, b = model.Clone(a), model.Clone(b)
	for _, r := range slices.Concat(a.GetTask().GetContainer().GetSecrets(), b.GetTask().GetContainer().GetSecrets()) {
		if !history.FollowsRelease(s, r) {
			r.SecretId = ""
		}
	}
	return orch.SameTemplate(a, b)
}

// failedRotation reports whether a service's last change has not succeeded, and was a rotation or brought a new value
// of a secret.
func failedRotation(s *store.Snapshot, service *api.Service) bool {
	was, is := service.GetPreviousSpec(), service.GetSpec()
	rotated := history.NewValues(was, is)
	brought := slices.ContainsFunc(was.GetTask().GetContainer().GetSecrets(), func(r *api.SecretReference) bool {
		return history.RotatedAway(s, r) && slices.Contains(rotated, r.GetSecretName())
	})
	return history.Incomplete(s, service) && (brought || onlyRotated(s, was, is))
}

// valuesOfFailedRotation returns the names of the secrets whose rotation has failed in a service, and whose new values
// its next spec keeps. A later update does not make them a target for rollbacks.
func valuesOfFailedRotation(s *store.Snapshot, service *api.Service, next *api.ServiceSpec) []string {
	hasFailed := rollout.Verdict(rollout.Current(rollout.Of(s, service))) == rollout.VerdictFailed
	if service.GetPreviousSpec() == nil || !hasFailed || !failedRotation(s, service) {
		return nil
	}
	changed := history.NewValues(service.GetSpec(), next)
	return slices.DeleteFunc(history.NewValues(service.GetPreviousSpec(), service.GetSpec()), func(name string) bool {
		return slices.Contains(changed, name)
	})
}

// Restored returns the spec that a rollback to a revision writes.
func Restored(s *store.Snapshot, revision *api.ServiceSpec) *api.ServiceSpec {
	service := s.Service(s.IDByName(model.Services, revision.GetAnnotations().GetName()))
	if service != nil {
		revision = releasedefaults.Keep(service.GetSpec(), adoptedspec.Keep(service.GetSpec(), revision))
	}
	if failedRotation(s, service) && orch.SameTemplate(revision, service.GetPreviousSpec()) {
		return model.Clone(revision)
	}
	// A service that was rolled back to a former secret value keeps it: the current value may have caused the failure.
	spec, has := withCurrentPayloads(s, revision), secretIDs(service.GetSpec().GetTask().GetContainer())
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		if !history.FollowsRelease(s, r) {
			r.SecretId = cmp.Or(has[r.GetSecretName()], r.GetSecretId())
		}
	}
	return spec
}
