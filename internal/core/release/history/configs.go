package history

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
)

// NeedsConfig reports whether a service, a non-terminal task, or a revision refers to a config.
func NeedsConfig(s *store.Snapshot, id string) bool {
	return anyTemplate(s.Whole(), func(spec *api.TaskSpec) bool {
		return slices.ContainsFunc(spec.GetContainer().GetConfigs(), func(r *api.ConfigReference) bool { return r.GetConfigId() == id })
	})
}

// anyTemplate reports whether the template of a service, a non-terminal task or a revision satisfies uses.
func anyTemplate(s *store.Snapshot, uses func(*api.TaskSpec) bool) bool {
	for service := range s.Services() {
		if uses(service.GetSpec().GetTask()) || uses(service.GetPreviousSpec().GetTask()) {
			return true
		}
	}
	for r := range All(s) {
		if uses(r.Spec.GetTask()) {
			return true
		}
	}
	for t := range s.Tasks() {
		if !model.Terminal(t.GetStatus().GetState()) && uses(t.GetSpec()) {
			return true
		}
	}
	return false
}

// ChangesWithConfigs is Changes with the configs whose content differs, although their names are the same.
func ChangesWithConfigs(s *store.Snapshot, from, to *api.ServiceSpec) []specdiff.SpecChange {
	var list []specdiff.SpecChange
	was, is := from.GetTask().GetContainer().GetConfigs(), to.GetTask().GetContainer().GetConfigs()
	for _, name := range replaced(was, is, (*api.ConfigReference).GetConfigName, (*api.ConfigReference).GetConfigId) {
		list = append(list, specdiff.SpecChange{What: "config " + name, From: "set", To: "set"})
	}
	return append(list, Changes(s, from, to)...)
}

// NewValues returns the names of the secrets to which a spec refers with another value than an earlier one.
func NewValues(from, to *api.ServiceSpec) []string {
	was, is := from.GetTask().GetContainer().GetSecrets(), to.GetTask().GetContainer().GetSecrets()
	return replaced(was, is, (*api.SecretReference).GetSecretName, (*api.SecretReference).GetSecretId)
}

// replaced returns the names that two lists of references have in common, but with different IDs.
func replaced[R any](was, is []R, name, id func(R) string) (names []string) {
	for _, now := range is {
		if slices.ContainsFunc(was, func(before R) bool { return name(before) == name(now) && id(before) != id(now) }) {
			names = append(names, name(now))
		}
	}
	return slices.Compact(names)
}

// releaseConfigs removes the previous versions of configs that only a deleted revision referred to.
func releaseConfigs(tx *store.Tx, forgotten *api.ServiceSpec) error {
	for _, r := range forgotten.GetTask().GetContainer().GetConfigs() {
		config := tx.Snapshot().Config(r.GetConfigId())
		if config.GetSpec().GetAnnotations().GetLabels()[secretspec.FormerConfigLabel] == "" || NeedsConfig(tx.Snapshot(), config.GetId()) {
			continue
		}
		if err := tx.Remove(model.Configs, config.GetId()); err != nil {
			return err
		}
	}
	return nil
}
