// Package reruns decides which migrations of a stack must run again. A migration is done only for the data that it ran
// on, and while its release stays.
//
// A migration is a job without a schedule, or a service that runs once, on which another service depends. The next
// deployment runs it again after a rollback has kept it, after a transfer has brought back data from before its run,
// and after a service that it depends on has got a new volume. The marks are stored beside the summaries of the
// stack's deployments, and any new run of the migration clears them.
package reruns

import (
	"cmp"
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// Of returns the names of the migrations that the next deployment of a stack runs, even if they are unchanged. Each has
// the reason, such as "a rollback has kept it".
func Of(s *store.Snapshot, stack string) map[string]string {
	h, reasons := deployments.Histories().Get(s, stack), map[string]string{}
	for _, name := range h.GetReruns() {
		reasons[name] = "a rollback has kept it"
	}
	for _, replaced := range h.GetReplacedData() {
		switch {
		case oldestData(replaced) != nil:
			reasons[replaced.GetMigration()] = "its data is from before its last run"
		case slices.ContainsFunc(replaced.GetTransfers(), isNewVolume):
			reasons[replaced.GetMigration()] = newVolumeReason
		}
	}
	if len(reasons) == 0 {
		return reasons
	}
	migrations := migrationsOf(s, stack) // later files may show that a job is none
	maps.DeleteFunc(reasons, func(name, _ string) bool {
		return !slices.ContainsFunc(migrations, func(m *api.Service) bool { return model.NameOf(m) == name })
	})
	return reasons
}

// IsMigration reports whether a service, which may be nil, is a migration of its stack.
func IsMigration(s *store.Snapshot, service *api.Service) bool {
	isSame := func(m *api.Service) bool { return m.GetId() == service.GetId() }
	return stackOf(service) != "" && slices.ContainsFunc(migrationsOf(s, stackOf(service)), isSame)
}

// migrationsOf returns the migrations of a stack. Any job that has had a backup before it counts as one too.
func migrationsOf(s *store.Snapshot, stack string) (list []*api.Service) {
	h := deployments.Histories().Get(s, stack)
	var awaited []string
	for _, d := range h.GetDependencies() {
		awaited = append(awaited, d.GetDependsOn()...)
	}
	for _, c := range h.GetDataChanges() {
		awaited = append(awaited, c.GetMigrations()...)
	}
	for service := range s.ServicesOfStack(stack) {
		spec := service.GetSpec()
		isAwaited := slices.Contains(awaited, model.NameOf(service)) || spec.GetAnnotations().GetLabels()[workload.RunOnceLabel] == "true"
		if isAwaited && stackOf(service) == stack && workload.RunsToCompletion(spec) && !workload.HasRuns(spec) {
			list = append(list, service)
		}
	}
	return list
}

func stackOf(service *api.Service) string {
	return stackname.FromLabel(service.GetSpec().GetAnnotations())
}

// Record updates the marks for the changes of a transaction, once the history has their revisions.
func Record(tx *store.Tx, random io.Reader) error {
	var started []*api.Service
	for _, e := range slices.Clone(tx.Events()) {
		old, _ := e.Old.(*api.Service)
		updated, _ := e.New.(*api.Service)
		service := cmp.Or(updated, old)
		if stackOf(updated) != "" && getsNewVolume(tx.Snapshot(), stackOf(updated), old.GetSpec(), updated.GetSpec()) {
			if err := NoteNewVolume(tx, random, updated); err != nil {
				return err
			}
		}
		switch {
		case stackOf(service) == "", !beginsRun(old, updated):
		case workload.RunsToCompletion(service.GetSpec()):
			started = append(started, service)
		case old != nil && (updated == nil || !history.SameButRestart(old.GetSpec(), updated.GetSpec())):
			if err := noteRollback(tx, random, old); err != nil {
				return err
			}
		}
	}
	for _, service := range started {
		if err := Dismiss(tx, random, service); err != nil {
			return err
		}
	}
	return nil
}

// beginsRun reports whether a change creates or removes a service, or gives it new tasks.
func beginsRun(old, updated *api.Service) bool {
	switch {
	case old == nil || updated == nil:
		return true
	case model.IsJob(updated.GetSpec()):
		return old.GetJobStatus().GetJobIteration().GetIndex() != updated.GetJobStatus().GetJobIteration().GetIndex()
	}
	return old.GetSpecVersion().GetIndex() != updated.GetSpecVersion().GetIndex() && !orch.SameTemplate(old.GetSpec(), updated.GetSpec())
}

// Dismiss clears the marks of a migration.
func Dismiss(tx *store.Tx, random io.Reader, migration *api.Service) error {
	name := model.NameOf(migration)
	return deployments.EditHistory(tx, random, stackOf(migration), func(h *skepv1.DeploymentHistory) {
		h.Reruns = slices.DeleteFunc(h.Reruns, func(other string) bool { return other == name })
		h.ReplacedData = slices.DeleteFunc(h.ReplacedData, func(r *skepv1.ReplacedData) bool { return r.GetMigration() == name })
	})
}
