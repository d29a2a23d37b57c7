package reruns

import (
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file marks the migrations whose dependency leaves its data for a new volume.

const (
	// newVolumeID is the ID of that mark among the transfers of a migration. The mark has no data time: the user may fill
	// the volume, so status cannot know that it lacks the migration.
	newVolumeID     = "new-volume"
	newVolumeReason = "a service that it depends on has a new volume"
)

func isNewVolume(t *skepv1.ReplacedData_Transfer) bool { return t.GetId() == newVolumeID }

// Due is Of for a deployment of some specs that has not begun. It adds the migrations that writing them will mark.
func Due(s *store.Snapshot, stack string, specs []*api.ServiceSpec) map[string]string {
	reasons := Of(s, stack)
	for _, spec := range specs {
		name := spec.GetAnnotations().GetName()
		if !getsNewVolume(s, stack, s.Service(s.IDByName(model.Services, name)).GetSpec(), spec) {
			continue
		}
		for _, migration := range dependents(s, stack, name) {
			reasons[migration] = newVolumeReason
		}
	}
	return reasons
}

// getsNewVolume reports whether a spec writes to a volume or a directory in place of what the old one has written to.
// One that is only added beside the others does not count. old is nil for a new service, which may take over the data
// of another.
func getsNewVolume(s *store.Snapshot, stack string, old, spec *api.ServiceSpec) bool {
	had, has := writtenBy(old), writtenBy(spec)
	if len(has) == 0 || workload.RunsToCompletion(spec) {
		return false
	}
	if old == nil {
		return slices.ContainsFunc(has, func(source string) bool { return !isKnown(s, stack, spec, source) })
	}
	exceeds := func(a, b []string) bool {
		return slices.ContainsFunc(a, func(source string) bool { return !slices.Contains(b, source) })
	}
	return exceeds(has, had) && (len(had) == 0 || exceeds(had, has))
}

// isKnown reports whether a task has used a volume, or another service of a stack than that of a spec writes to it.
func isKnown(s *store.Snapshot, stack string, spec *api.ServiceSpec, source string) bool {
	for other := range s.ServicesOfStack(stack) {
		if model.NameOf(other) != spec.GetAnnotations().GetName() && slices.Contains(writtenBy(other.GetSpec()), source) {
			return true
		}
	}
	return len(volumes.ConsumersOf(s, source)) > 0
}

// dependents returns the names of the migrations that depend on a service, also indirectly.
func dependents(s *store.Snapshot, stack, service string) (names []string) {
	dependencies := deployments.DependenciesOf(s, stack)
	for _, migration := range migrationsOf(s, stack) {
		if name := model.NameOf(migration); name != service && slices.Contains(dependencies.Needs(name), service) {
			names = append(names, name)
		}
	}
	return names
}

// NoteNewVolume records that a service, which may be nil, starts on a volume that its migrations have not run on.
func NoteNewVolume(tx *store.Tx, random io.Reader, service *api.Service) error {
	stack := stackOf(service)
	if stack == "" {
		return nil
	}
	names := dependents(tx.Snapshot(), stack, model.NameOf(service))
	return deployments.EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
		for _, name := range names {
			if !slices.ContainsFunc(replacedData(h, name).GetTransfers(), isNewVolume) {
				addTransfer(h, name, &skepv1.ReplacedData_Transfer{Id: newVolumeID, At: timestamppb.New(tx.Now())})
			}
		}
	})
}
