package stackrollback

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/rollback"
	"github.com/skep-dev/skep/internal/core/store"
)

// Undo rolls back the services of a failed deployment that may return, and lists the others in its summary. If the
// transaction is refused, repeat it with that refusal: all services are then kept.
func Undo(ctx context.Context, tx *store.Tx, d *skepv1.DeploymentSummary, run *skepv1.Deployment, refusal error) error {
	back, kept := rollback.AfterFailure(tx.Snapshot(), d, run)
	if d.Kept = kept; refusal != nil {
		for _, r := range back { // the refusal can name objects of other teams
			name := model.NameOf(r.Service)
			d.Kept = append(d.Kept, &skepv1.KeptService{Name: name, Reason: "the swarm refuses it: see `skep rollback " + name + "`"})
		}
		return nil
	}
	return rollBackAll(ctx, tx, back, "the deployment of "+deployments.Title(d)+" failed")
}
