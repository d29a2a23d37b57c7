package versions

import (
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file removes secrets and configs. Docker's clients, such as Terraform, remove one as soon as no service's spec has it.

// maxName is the length that the name of a secret or config may have.
const maxName = 64

// Remove removes a secret or config, unless the spec of a service or a run of a job has it. One that the old tasks or the
// rollback of an update still need only loses its name, and is hidden until Collect deletes it.
func Remove(tx *store.Tx, o model.Object, uses func(*api.ContainerSpec) bool) error {
	s, table, name := tx.Snapshot(), model.TableOf(o), model.NameOf(o)
	if users := ReferencedBy(s, uses); len(users) > 0 {
		return inUse(table, name, users, nil)
	}
	needed := checkTasks(tx, table, name, uses)
	switch {
	case needed == nil:
		return tx.Remove(table, o.GetId())
	case isFormer(o) || neededByAnyRun(s.Whole(), uses):
		return needed
	default:
		return tx.Update(hidden(o))
	}
}

// isFormer reports whether a secret or config is a former version. A service that returns to it must still follow
// rotations.
func isFormer(o model.Object) bool {
	labels := SpecOf(o).GetAnnotations().GetLabels()
	return labels[secretspec.FormerSecretLabel] != "" || labels[secretspec.FormerConfigLabel] != ""
}

func neededByAnyRun(s *store.Snapshot, uses func(*api.ContainerSpec) bool) bool {
	for service := range s.Services() {
		if neededByRun(s, service, uses) {
			return true
		}
	}
	return false
}

// hidden returns a secret or config with secretspec.RemovedLabel. Its name keeps its beginning, which decides who owns it.
func hidden(o model.Object) model.Object {
	o = model.Clone(o)
	a, suffix := SpecOf(o).GetAnnotations(), "."+strings.ToLower(o.GetId()[:min(len(o.GetId()), 12)])
	SetLabel(a, secretspec.RemovedLabel, a.GetName())
	delete(a.GetLabels(), secretspec.SecretVersionLabel)
	delete(a.GetLabels(), secretspec.ConfigVersionLabel)
	a.Name, a.Indices = a.GetName()[:min(len(a.GetName()), maxName-len(suffix))]+suffix, nil
	return o
}

// Removed returns the secrets and configs that are hidden.
func Removed(s *store.Snapshot) (list []model.Object) {
	for _, table := range []model.Table{model.Secrets, model.Configs} {
		for o := range s.All(table) {
			if secretspec.IsRemoved(o) {
				list = append(list, o)
			}
		}
	}
	return list
}

// Collect deletes the hidden secrets and configs that are no longer needed.
func Collect(tx *store.Tx) error {
	for _, o := range Removed(tx.Snapshot()) {
		if InAnyUse(tx, o.GetId()) {
			continue
		}
		if err := tx.Remove(model.TableOf(o), o.GetId()); err != nil {
			return err
		}
	}
	return nil
}
