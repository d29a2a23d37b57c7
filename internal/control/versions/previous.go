package versions

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/core/autoscale"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file maintains a service's PreviousSpec, the target of automatic rollbacks and of `docker service rollback`.
// It holds the last version that ran. It refers to the current values of rotated secrets, unless the new value was
// introduced by the unsuccessful update itself.

// ReplaceSpec gives a service a new spec, whose version is that of the service before the update. The replaced spec
// becomes the previous one if it differs and has run. A change that continues a running update keeps its version.
func ReplaceSpec(tx *store.Tx, s *api.Service, spec *api.ServiceSpec, version *api.Version) {
	same := history.Same(s.GetSpec(), spec)
	incomplete := history.Incomplete(tx.Snapshot(), s, tx.Now())
	if s.GetPreviousSpec() == nil || !same && !incomplete {
		s.PreviousSpec, s.PreviousSpecVersion = s.GetSpec(), s.GetSpecVersion()
	}
	if !continuesUpdate(s, spec) {
		s.SpecVersion, s.UpdateStatus = model.Clone(version), nil
	}
	s.Spec = spec
	if incomplete && !same && !onlyRotated(s.GetPreviousSpec(), spec) {
		RefreshPrevious(tx.Snapshot(), s)
	}
}

// continuesUpdate reports whether spec differs from that of a running update only in ways that replace no task, as
// after scaling. A new update would have no tasks of its own, so nothing would monitor those that have just started.
func continuesUpdate(s *api.Service, spec *api.ServiceSpec) bool {
	if s.GetUpdateStatus().GetState() != api.UpdateStatus_UPDATING || model.InCanary(s) {
		return false
	}
	old := s.GetSpec()
	task := &api.Task{Spec: old.GetTask(), ServiceAnnotations: old.GetAnnotations(), Endpoint: &api.Endpoint{Spec: old.GetEndpoint()}}
	return !orch.Dirty(&api.Service{Spec: spec}, task, nil)
}

// Redundant reports whether an update to spec must leave a service's version, update status and job iteration alone.
// Both deploy commands send unchanged services, which must not disturb a canary, a move or a scheduled run. Other
// services behave as in Docker, and so do those with a failed update, which an equal spec resumes.
func Redundant(s *api.Service, spec *api.ServiceSpec) bool {
	switch s.GetUpdateStatus().GetState() {
	case api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED, api.UpdateStatus_ROLLBACK_COMPLETED:
		return false
	default:
		return len(model.ControllerLabels(spec.GetAnnotations())) > 0 && history.Same(s.GetSpec(), spec) &&
			(!model.IsJob(spec) || spec.GetAnnotations().GetLabels()[model.ScheduleLabel] != "")
	}
}

// SkipCanary lets the update of a service replace its tasks without canaries, because its spec has run before.
func SkipCanary(tx *store.Tx, s *api.Service) {
	if _, ok := model.CanaryOf(s.GetSpec().GetAnnotations()); ok {
		s.UpdateStatus = &api.UpdateStatus{
			State: api.UpdateStatus_UPDATING, Message: model.CanarySkipped,
			StartedAt: timestamppb.New(orch.UpdateStart(tx.Snapshot().TasksByService(s.GetId()), tx.Now())),
		}
	}
}

// RollBack exchanges the service's spec with its previous one.
func RollBack(tx *store.Tx, s *api.Service) error {
	if s.GetPreviousSpec() == nil {
		return model.Errorf(model.Precondition, "service %s does not have a previous spec", s.GetId())
	}
	// A second rollback would otherwise bring back the release that the first one removed.
	failed := history.IncompletePrevious(tx.Snapshot(), s)
	if failed != 0 && s.GetUpdateStatus().GetState() != api.UpdateStatus_ROLLBACK_PAUSED && !history.Incomplete(tx.Snapshot(), s, tx.Now()) {
		return model.Errorf(model.Precondition, "service %s has already been rolled back from revision %d, whose update did not complete: "+
			"`skep rollback %[1]s %[2]d` tries that revision again, and `skep history %[1]s` lists the others", model.NameOf(s), failed)
	}
	if !failedRotation(tx.Snapshot(), s, tx.Now()) {
		RefreshPrevious(tx.Snapshot(), s)
	}
	if err := admission.CheckService(tx.Snapshot(), s.GetPreviousSpec(), s.GetId()); err != nil {
		return err
	}
	s.Spec, s.PreviousSpec = autoscale.Keep(s.GetSpec(), s.GetPreviousSpec()), s.GetSpec()
	s.SpecVersion, s.PreviousSpecVersion = s.GetPreviousSpecVersion(), s.GetSpecVersion()
	s.UpdateStatus = &api.UpdateStatus{
		State:     api.UpdateStatus_ROLLBACK_STARTED,
		StartedAt: timestamppb.New(orch.UpdateStart(tx.Snapshot().TasksByService(s.GetId()), tx.Now())),
		Message:   "manually requested rollback",
	}
	return nil
}

// RefreshPrevious points a service's previous spec at the current values of its secrets, and reports whether that
// changed it.
func RefreshPrevious(s *store.Snapshot, service *api.Service) bool {
	previous := withCurrentPayloads(s, service.GetPreviousSpec())
	if proto.Equal(previous, service.GetPreviousSpec()) {
		return false
	}
	// A task with the version of the spec counts as up to date, so the changed spec needs a version that no task has.
	// Later updates take higher ones.
	used := map[uint64]bool{service.GetSpecVersion().GetIndex(): true}
	for t := range s.TasksByService(service.GetId()) {
		used[t.GetSpecVersion().GetIndex()] = true
	}
	index := service.GetMeta().GetVersion().GetIndex() - 1
	for used[index] {
		index--
	}
	service.PreviousSpec, service.PreviousSpecVersion = previous, &api.Version{Index: index}
	return true
}

// withCurrentPayloads returns a copy of a spec that refers to what its secrets and configs are now, where they have
// been rotated, or removed and created again.
func withCurrentPayloads(s *store.Snapshot, spec *api.ServiceSpec) *api.ServiceSpec {
	if spec == nil {
		return nil
	}
	spec = model.Clone(spec)
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		if s.Whole().Secret(r.GetSecretId()) == nil || RotatedAway(s, r) {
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

// RotatedAway reports whether a reference has the name of a secret and the id of one of its former values.
func RotatedAway(s *store.Snapshot, r *api.SecretReference) bool {
	of := model.FormerValueOf(s.Secret(r.GetSecretId()))
	return of != "" && of == r.GetSecretName()
}

// onlyRotated reports whether two specs differ at most in the values of their secrets.
func onlyRotated(a, b *api.ServiceSpec) bool {
	a, b = model.Clone(a), model.Clone(b)
	for _, r := range slices.Concat(a.GetTask().GetContainer().GetSecrets(), b.GetTask().GetContainer().GetSecrets()) {
		r.SecretId = ""
	}
	return history.Same(a, b)
}

// failedRotation reports whether a service's last change has not succeeded, and was a rotation or brought a new value
// of a secret.
func failedRotation(s *store.Snapshot, service *api.Service, now time.Time) bool {
	was, is := service.GetPreviousSpec(), service.GetSpec()
	brought := slices.ContainsFunc(was.GetTask().GetContainer().GetSecrets(), func(r *api.SecretReference) bool {
		id, has := secretIDs(is.GetTask().GetContainer())[r.GetSecretName()]
		return has && id != r.GetSecretId() && RotatedAway(s, r)
	})
	return history.Incomplete(s, service, now) && (brought || onlyRotated(was, is))
}

// Restored returns the spec that a rollback to a revision writes.
func Restored(s *store.Snapshot, revision *api.ServiceSpec) *api.ServiceSpec {
	service := s.Service(s.IDByName(model.Services, revision.GetAnnotations().GetName()))
	if failedRotation(s, service, time.Now()) && history.Same(revision, service.GetPreviousSpec()) {
		return model.Clone(revision)
	}
	// A service that was rolled back to a former secret value keeps it: the current value may have caused the failure.
	spec, has := withCurrentPayloads(s, revision), secretIDs(service.GetSpec().GetTask().GetContainer())
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		r.SecretId = cmp.Or(has[r.GetSecretName()], r.GetSecretId())
	}
	return spec
}
