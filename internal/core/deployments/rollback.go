package deployments

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// RollbackOf divides the services that still have the specs of a failed deployment into those that may return to their
// previous specs, and those that must not.
func RollbackOf(s *store.Snapshot, d *skepv1.DeploymentSummary, run *skepv1.Deployment) (back []*api.Service, kept []*skepv1.KeptService) {
	for _, change := range history.ChangesOf(s, d.GetStack(), Revisions(d)) {
		if reason := whyKept(change, run); reason != "" {
			kept = append(kept, &skepv1.KeptService{Name: change.Name, Reason: reason})
		} else {
			back = append(back, change.Service)
		}
	}
	return back, kept
}

// whyKept returns why a service is not rolled back, or "".
func whyKept(change history.Change, run *skepv1.Deployment) string {
	spec, previous := change.Service.GetSpec(), change.Service.GetPreviousSpec()
	switch {
	case change.Service == nil:
		return "it was removed"
	case workload.RunsToCompletion(spec) || workload.RunsOnce(previous):
		return "it is a job or a migration"
	case change.IsNew || previous == nil:
		return "it is new"
	case writesData(spec) || writesData(previous): // the new version may have converted it
		return "it writes data"
	case serviceOf(run, change.Name).GetHasFailureAction():
		return "it has a failure_action"
	}
	return ""
}

func writesData(spec *api.ServiceSpec) bool {
	return slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return !m.GetReadonly() && m.GetType() != api.Mount_TMPFS
	})
}
