package history

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// PruneProjectFiles removes the configs and secrets that were generated from the files of a stack's project, unless they
// are wanted or a service, a task or a revision refers to a version of them.
func PruneProjectFiles(tx *store.Tx, stack string, wanted func(id string) bool) error {
	s := tx.Snapshot().Whole()
	var used map[string]bool
	for _, table := range []model.Table{model.Configs, model.Secrets} {
		for o := range s.OfStack(table, stack) {
			a := model.AnnotationsOf(o)
			if a.GetLabels()[volumespec.FilesSourceLabel] == "" || stackname.FromLabel(a) != stack || wanted(o.GetId()) {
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
