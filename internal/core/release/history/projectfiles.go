package history

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// PruneGenerated removes the configs and secrets that were generated from the files and variables of a stack's project,
// unless they are wanted or a service, a task or a revision refers to a version of them.
func PruneGenerated(tx *store.Tx, stack string, wanted func(id string) bool) error {
	s := tx.Snapshot().Whole()
	var used map[string]bool
	for _, table := range []model.Table{model.Configs, model.Secrets} {
		for o := range s.OfStack(table, stack) {
			a := model.AnnotationsOf(o)
			isGenerated := a.GetLabels()[volumespec.FilesSourceLabel] != "" || a.GetLabels()[secretspec.VariableLabel] != ""
			if !isGenerated || stackname.FromLabel(a) != stack || wanted(o.GetId()) {
				continue
			}
			if used == nil {
				used = references(s)
			}
			if used[o.GetId()] || used[a.GetName()] {
				continue
			}
			if err := tx.Remove(table, o.GetId()); err != nil {
				return err
			}
		}
	}
	return nil
}

// references returns the IDs and names of the configs and secrets that services, unfinished tasks and revisions use.
func references(s *store.Snapshot) map[string]bool {
	used := map[string]bool{}
	anyTemplate(s, func(spec *api.TaskSpec) bool {
		for _, r := range spec.GetContainer().GetConfigs() {
			used[r.GetConfigId()], used[r.GetConfigName()] = true, true
		}
		for _, r := range spec.GetContainer().GetSecrets() {
			used[r.GetSecretId()], used[r.GetSecretName()] = true, true
		}
		return false
	})
	return used
}

// FollowsRelease reports whether a reference is to a file of a project, which a rollback restores as it does a config.
// Once a user has rotated that secret, its former values must not return.
func FollowsRelease(s *store.Snapshot, r *api.SecretReference) bool {
	current := s.Secret(s.IDByName(model.Secrets, r.GetSecretName())).GetSpec().GetAnnotations()
	wasRotated := slices.ContainsFunc(current.GetIndices(), func(e *api.IndexEntry) bool { return e.GetKey() == secretspec.ReplacedIndex })
	isCopy := current.GetLabels()[volumespec.FilesSourceLabel] != "" && !volumespec.IsSeedTarget(r.GetFile().GetName())
	return isCopy && !wasRotated
}

// RotatedAway reports whether a reference has the name of a secret and the ID of a value that must no longer be used.
func RotatedAway(s *store.Snapshot, r *api.SecretReference) bool {
	of := secretspec.FormerValueOf(s.Secret(r.GetSecretId()))
	return of != "" && of == r.GetSecretName() && !FollowsRelease(s, r)
}

// NeedsSecret reports whether a rollback could restore a value of a secret.
func NeedsSecret(s *store.Snapshot, id string) bool {
	s = s.Whole()
	restores := func(r *api.SecretReference) bool { return r.GetSecretId() == id && FollowsRelease(s, r) }
	return anyTemplate(s, func(spec *api.TaskSpec) bool { return slices.ContainsFunc(spec.GetContainer().GetSecrets(), restores) })
}
