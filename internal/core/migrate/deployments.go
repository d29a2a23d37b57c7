package migrate

import (
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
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
