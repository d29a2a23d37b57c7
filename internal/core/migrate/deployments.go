package migrate

import (
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// interruptDeployments ends the deployments that had not written all their services. Before 1.3.0, their records had the
// specs in the form of Docker's API. What they have begun continues, and no job runs again. A deployment that only waits
// for its rollouts needs no change.
func interruptDeployments(tx *store.Tx, random io.Reader, limit int) (bool, error) {
	return each(tx, limit, deployments.Records().List(tx.Snapshot(), ""), func(d *skepv1.Deployment) error {
		if d.GetEnded() != nil {
			return nil
		}
		for _, service := range d.GetServices() {
			service.ProtoReflect().SetUnknown(nil) // the spec, with its credentials
		}
		deployments.Stop(d, deployments.Interrupted)
		deployments.Fail(tx, d, deployments.NewFailure(deployments.CodeSwarmUpgraded, ""))
		return deployments.Put(tx, random, d)
	})
}

// assumeMigrations makes the services of each stack depend on its jobs, so that those count as migrations. Before 1.3.0,
// dependencies were not recorded. The next deployment of a stack replaces them by those of its files.
func assumeMigrations(tx *store.Tx, random io.Reader, limit int) (bool, error) {
	jobs, others := map[string][]string{}, map[string][]string{}
	for service := range tx.Snapshot().Services() {
		spec := service.GetSpec()
		switch stack := stackname.FromLabel(spec.GetAnnotations()); {
		case stack == "" || workload.HasRuns(spec):
		case workload.RunsToCompletion(spec):
			jobs[stack] = append(jobs[stack], model.NameOf(service))
		default:
			others[stack] = append(others[stack], model.NameOf(service))
		}
	}
	return each(tx, limit, slices.Sorted(maps.Keys(jobs)), func(stack string) error {
		return deployments.EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
			if len(h.GetDependencies()) > 0 {
				return
			}
			slices.Sort(jobs[stack])
			for _, name := range slices.Sorted(slices.Values(others[stack])) {
				h.Dependencies = append(h.Dependencies, &skepv1.ServiceDependencies{Service: name, DependsOn: jobs[stack]})
			}
		})
	})
}
