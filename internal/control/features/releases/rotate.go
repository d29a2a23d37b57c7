package releases

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Rotation changes the values of secrets. It implements skepv1.SecretsServer and has no
// state.
//
// A rotation stores a new version of the secret. In the same transaction the services that use it
// refer to the new one, and roll by their own update settings. The previous value is kept for a rollback,
// and so is the last one that has worked.
type Rotation struct {
	skepv1.UnimplementedSecretsServer

	state  txn.State
	random io.Reader
}

// NewRotation returns a Secrets that takes ids from random.
func NewRotation(all replica.State, random io.Reader) *Rotation {
	return &Rotation{state: txn.New(all), random: random}
}

// Rotate stores a new value.
func (r *Rotation) Rotate(ctx context.Context, req *skepv1.RotateSecretRequest) (*skepv1.RotateSecretResponse, error) {
	if err := txn.RequireID(req.GetSecretId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	id, err := model.NewID(r.random)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	var resp *skepv1.RotateSecretResponse
	err = r.state.Update(ctx, func(tx *store.Tx) error {
		resp = new(skepv1.RotateSecretResponse)
		old, err := rotatable(tx.Snapshot(), req.GetSecretId())
		if err != nil {
			return err
		}
		if err := ops.CheckSecretData(old.GetSpec().GetTemplating(), req.GetData()); err != nil {
			return err
		}
		next := &api.Secret{Id: id, Spec: model.Clone(old.GetSpec())}
		next.Spec.Data = slices.Clone(req.GetData())
		versions.HistoryOf(tx.Snapshot(), old).Replace(old).Store(next)
		done, err := versions.Secrets().Succeed(tx, old, next, func(id string) bool { return versions.InAnyUse(tx, id) })
		if err != nil {
			return err
		}
		resp.SecretId, resp.Version, resp.FormerName, resp.Removed = id, done.Number, done.FormerName, done.Removed
		resp.Services, err = moveServices(tx, old.GetId(), next, req.GetSkip())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// Rollback restores the newest former value of a secret that has worked, or else the previous one. Until the next
// rotation, repeating it changes nothing.
func (r *Rotation) Rollback(ctx context.Context, req *skepv1.RollbackSecretRequest) (*skepv1.RotateSecretResponse, error) {
	if err := txn.RequireID(req.GetSecretId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	var resp *skepv1.RotateSecretResponse
	err := r.state.Update(ctx, func(tx *store.Tx) error {
		resp = new(skepv1.RotateSecretResponse)
		now, err := rotatable(tx.Snapshot(), req.GetSecretId())
		if err != nil {
			return err
		}
		name := now.GetSpec().GetAnnotations().GetName()
		former := history.FormerValues(tx.Snapshot(), name)
		if len(former) == 0 {
			return model.Errorf(model.Precondition, "secret %s has no former value: it was never rotated", name)
		}
		if isRolledBack(tx.Snapshot(), now, former[0]) {
			resp.SecretId, resp.Version, resp.Unchanged = now.GetId(), versions.Secrets().Labelled(now), true
			return nil
		}
		newest := cmp.Or(history.LastWorkingValue(tx.Snapshot(), name), former[0])
		back := model.Clone(newest)
		back.Spec.Annotations.Name = name
		versions.HistoryOf(tx.Snapshot(), now).Replace(now).Store(back)
		_, resp.FormerName, err = versions.Secrets().Revive(tx, now, newest, back.GetSpec().GetAnnotations())
		if err != nil {
			return err
		}
		resp.SecretId, resp.Version = back.GetId(), versions.Secrets().Labelled(back)
		resp.Services, err = moveServices(tx, now.GetId(), back, req.GetSkip())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// isRolledBack reports whether a rollback has brought the current value of a secret back, in place of another. A
// deployment may bring one back too, but does not mark the value that it replaces.
func isRolledBack(s *store.Snapshot, now, replaced *api.Secret) bool {
	existedBefore := now.GetMeta().GetCreatedAt().AsTime().Before(replaced.GetMeta().GetUpdatedAt().AsTime())
	value := &api.Secret{Spec: &api.SecretSpec{Annotations: now.GetSpec().GetAnnotations(), Data: replaced.GetSpec().GetData()}}
	return (existedBefore || versions.Secrets().IsRestored(s, now)) && versions.HistoryOf(s, now).Had(value)
}

// rotatable returns the secret whose value can be changed.
func rotatable(s *store.Snapshot, id string) (*api.Secret, error) {
	secret := s.Secret(id)
	if secret == nil {
		return nil, model.NotFoundError("secret", id)
	}
	a := secret.GetSpec().GetAnnotations()
	if d := secret.GetSpec().GetDriver(); d != nil {
		return nil, model.Errorf(model.Precondition,
			"secret %s gets its value from the driver %s: change it there, and run `skep restart SERVICE` for each service that uses it",
			a.GetName(), d.GetName())
	}
	if of := a.GetLabels()[secretspec.FormerSecretLabel]; of != "" {
		return nil, model.Errorf(model.Precondition, "secret %s is a former value of %s: use the name of the current one", a.GetName(), of)
	}
	return secret, nil
}

// moveServices makes the services that use a secret refer to its new value, also those that a failed rotation left
// with an older one. The running tasks of the services that skip names stay.
func moveServices(tx *store.Tx, from string, to *api.Secret, skip []string) ([]*skepv1.RotatedService, error) {
	name := to.GetSpec().GetAnnotations().GetName()
	outdated := func(r *api.SecretReference) bool {
		return r.GetSecretId() == from || r.GetSecretName() == name && history.RotatedAway(tx.Snapshot(), r)
	}
	var moved []*skepv1.RotatedService
	for _, old := range slices.Collect(tx.Snapshot().Services()) {
		uses := slices.ContainsFunc(old.GetSpec().GetTask().GetContainer().GetSecrets(), outdated)
		if !uses && !slices.ContainsFunc(old.GetPreviousSpec().GetTask().GetContainer().GetSecrets(), outdated) {
			continue
		}
		service := model.Clone(old)
		if uses {
			spec := model.Clone(old.GetSpec())
			for _, ref := range spec.GetTask().GetContainer().GetSecrets() {
				if outdated(ref) {
					ref.SecretId, ref.SecretName = to.GetId(), name
				}
			}
			// A job's iteration stays: a rotation is no reason to run it again.
			if err := versions.ReplaceSpec(tx, service, versions.Write{Spec: spec}); err != nil {
				return nil, err
			}
			skipped, err := markSkipped(tx, service, to.GetId(), slices.Contains(skip, model.NameOf(old)))
			if err != nil {
				return nil, err
			}
			moved = append(moved, &skepv1.RotatedService{
				Id: old.GetId(), Name: model.NameOf(old), Job: model.IsJob(spec), Skipped: skipped,
				RolloutId: rollout.CurrentOf(tx.Snapshot(), service).GetId(),
			})
		} else if !versions.RefreshPrevious(tx.Snapshot(), service) {
			continue
		}
		if err := tx.Update(service); err != nil {
			return nil, err
		}
	}
	for _, service := range skip {
		if !slices.ContainsFunc(moved, func(s *skepv1.RotatedService) bool { return s.GetName() == service }) {
			return nil, model.Invalidf("cannot skip %s: no service of this name uses secret %s; "+
				"`skep secret rotate %[2]s --plan` lists those that do", service, name)
		}
	}
	return moved, nil
}

// markSkipped marks the tasks of a service that a rotation skips, and unmarks those of other services. It reports
// whether the tasks keep running without the new value.
func markSkipped(tx *store.Tx, service *api.Service, secretID string, skip bool) (bool, error) {
	for _, old := range slices.Collect(tx.Snapshot().TasksByService(service.GetId())) {
		ids := secretspec.ListOf(old.GetAnnotations().GetLabels()[secretspec.SkippedLabel])
		replaced := old.GetDesiredState() > api.TaskState_RUNNING && old.GetStatus().GetState() != api.TaskState_COMPLETE
		if replaced || slices.Contains(ids, secretID) == skip {
			continue
		}
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == secretID || tx.Snapshot().Whole().Secret(id) == nil })
		if skip {
			ids = append(ids, secretID)
		}
		task := model.Clone(old)
		task.Annotations = cmp.Or(task.GetAnnotations(), new(api.Annotations))
		versions.SetLabel(task.GetAnnotations(), secretspec.SkippedLabel, strings.Join(ids, ","))
		if err := tx.Update(task); err != nil {
			return false, err
		}
	}
	return skip || slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetSecrets(), func(r *api.SecretReference) bool {
		return r.GetSecretId() == secretID && secretspec.Spared(service.GetSpec(), nil, r)
	}), nil
}
