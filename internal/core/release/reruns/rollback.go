package reruns

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// noteRollback marks the migrations that are newer than the code to which a service has just been rolled back, if it has.
func noteRollback(tx *store.Tx, random io.Reader, service *api.Service) error {
	s, stack := tx.Snapshot(), stackOf(service)
	release, isRolledBack := restoredRelease(s, service)
	if !isRolledBack {
		return nil
	}
	var kept []string
	for _, migration := range migrationsOf(s, stack) {
		if changedIn(s, migration) > release && mayDependOn(s, service, migration) {
			kept = append(kept, model.NameOf(migration))
		}
	}
	return deployments.EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
		h.Reruns = slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.GetReruns(), kept))))
	})
}

// KeptFor returns the migrations that have completed for newer code than a service has been rolled back to.
func KeptFor(s *store.Snapshot, service *api.Service) (names []string) {
	for _, name := range deployments.Histories().Get(s, stackOf(service)).GetReruns() {
		migration := s.Service(s.IDByName(model.Services, name))
		if migration == nil || migration.GetId() == service.GetId() || !mayDependOn(s, service, migration) {
			continue
		}
		if rollout.CurrentOf(s, migration).GetPhase() == rollout.Succeeded {
			names = append(names, name)
		}
	}
	return names
}

// restoredRelease returns the stack revision that has brought the code to which a service is rolled back. That is zero if
// it is unknown, or if the rollback has removed the service.
func restoredRelease(s *store.Snapshot, service *api.Service) (release uint64, isRolledBack bool) {
	revisions := history.Of(s, service.GetId())
	var list []history.StackRevision
	for _, r := range revisions {
		list = append(list, r.AsStack())
	}
	at := 0
	for at < len(list) && !list[at].IsRollback && !history.IsRelease(list, at) {
		at++
	}
	switch isRemoved := s.Service(service.GetId()) == nil; {
	case len(list) == 0:
		return 0, false
	case isRemoved:
		return 0, list[0].Message == history.RollbackMessage
	case !list[at].IsRollback && rollout.CurrentOf(s, s.Service(service.GetId())).GetKind() != rollout.Rollback:
		return 0, false
	}
	// A rollback keeps some settings, such as the values of secrets, so its spec may equal none of the earlier ones.
	for _, isSame := range []func(a, b *api.ServiceSpec) bool{history.SameTasks, sameImage} {
		for _, r := range revisions[at+1:] {
			if !r.AsStack().IsRollback && !r.Incomplete && isSame(r.Spec, revisions[at].Spec) {
				return r.StackNumber(), true
			}
		}
	}
	return 0, true
}

func sameImage(a, b *api.ServiceSpec) bool {
	return a.GetTask().GetContainer().GetImage() == b.GetTask().GetContainer().GetImage()
}

// changedIn returns the stack revision in which the tasks of a service have last changed in more than a restart.
func changedIn(s *store.Snapshot, service *api.Service) uint64 {
	revisions := history.Of(s, service.GetId())
	for i, r := range revisions {
		if i+1 == len(revisions) || !history.SameTasks(r.Spec, revisions[i+1].Spec) {
			return r.StackNumber()
		}
	}
	return 0
}

// mayDependOn reports whether a service depends on a migration, or no service is known to.
func mayDependOn(s *store.Snapshot, service, migration *api.Service) bool {
	dependencies, name := deployments.DependenciesOf(s, stackOf(service)), model.NameOf(migration)
	for _, list := range dependencies {
		if slices.Contains(list, name) {
			return slices.Contains(dependencies.Needs(model.NameOf(service)), name)
		}
	}
	return true
}
