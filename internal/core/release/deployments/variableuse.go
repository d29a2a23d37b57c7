package deployments

import (
	"cmp"
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file remembers which variables have given services their settings. Only that tells a variable that is missing
// from a default that the files have changed.

// The bounds of the names in a stack's record. A service beyond them has no entry, so any difference needs consent.
const (
	maxVariableBytes = 64 << 10
	maxRemoved       = 256
)

// NoteVariables records the variables of the services of a deployment that has a summary, by the name of the service.
func NoteVariables(tx *store.Tx, random io.Reader, run *skepv1.Deployment, given map[string]*skepv1.VariableNames) error {
	s := tx.Snapshot()
	return EditHistory(tx, random, run.GetStack(), func(h *skepv1.DeploymentHistory) {
		all := map[string]*skepv1.VariableNames{}
		maps.Copy(all, h.GetVariables().GetGiven())
		maps.DeleteFunc(all, func(name string, _ *skepv1.VariableNames) bool { return s.IDByName(model.Services, name) == "" })
		for _, service := range run.GetServices() {
			if names, isSent := given[service.GetName()]; isSent {
				all[service.GetName()] = cmp.Or(names, new(skepv1.VariableNames))
			}
		}
		size := 0
		for _, service := range slices.Sorted(maps.Keys(all)) {
			for _, name := range all[service].GetNames() {
				size += len(name) + 2
			}
			if size > maxVariableBytes {
				delete(all, service)
			}
		}
		h.Variables = &skepv1.VariableUse{Given: all}
	})
}

// VariableUseOf returns the record of a stack's variables. Services without an entry get an empty one if the stack is
// deployed from git, where no checkout has variables of its own.
func VariableUseOf(s *store.Snapshot, stack string, followsGit bool) *skepv1.VariableUse {
	stored := Histories().Get(s, stack).GetVariables()
	use := &skepv1.VariableUse{Given: map[string]*skepv1.VariableNames{}, Removed: stored.GetRemoved()}
	if followsGit {
		for service := range s.ServicesOfStack(stack) {
			use.Given[model.NameOf(service)] = new(skepv1.VariableNames)
		}
	}
	maps.Copy(use.GetGiven(), stored.GetGiven())
	return use
}

// NoteRemovedVariables records that a user has removed stored variables, so that their services may lose their values.
func NoteRemovedVariables(tx *store.Tx, random io.Reader, stack string, names []string) error {
	if len(names) == 0 || Histories().Resource(tx.Snapshot(), stack) == nil {
		return nil
	}
	isRemoved := func(name string) bool { return slices.Contains(names, name) }
	return EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
		h.Variables = cmp.Or(h.GetVariables(), new(skepv1.VariableUse))
		for _, given := range h.GetVariables().GetGiven() {
			given.Names = slices.DeleteFunc(given.Names, isRemoved)
		}
		removed := append(slices.DeleteFunc(h.Variables.Removed, isRemoved), names...)
		h.Variables.Removed = removed[max(0, len(removed)-maxRemoved):]
	})
}
