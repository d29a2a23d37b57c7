package admission

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// AwaitWorkloads waits for the level that a service's labels need, which a new swarm reaches within seconds.
func AwaitWorkloads(ctx context.Context, state replica.State, a *api.Annotations) {
	if len(model.WorkloadLabels(a)) > 0 {
		featurelevel.Await(ctx, state, model.LevelWorkloads)
	}
}

func checkWorkloadLevel(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	if restores(ctx, service) {
		return nil
	}
	return CheckWorkloadLevel(s, old.GetSpec(), service.GetSpec())
}

// CheckWorkloadLevel refuses new and changed labels that an older leader would ignore. old is nil for a new service.
func CheckWorkloadLevel(s *store.Snapshot, old, spec *api.ServiceSpec) error {
	a := spec.GetAnnotations()
	for _, key := range model.WorkloadLabels(a) {
		if stored, had := old.GetAnnotations().GetLabels()[key]; !had || stored != a.GetLabels()[key] {
			return featurelevel.Require(s, model.LevelWorkloads, "the label "+key+" of service "+a.GetName())
		}
	}
	return nil
}
