package stackrollback

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Undo rolls back the stateless services that a failed deployment has updated, and lists the others in its summary. If the
// transaction is refused, repeat it with that refusal: all services are then kept.
func Undo(ctx context.Context, tx *store.Tx, d *skepv1.DeploymentSummary, run *skepv1.Deployment, refusal error) error {
	back, kept := deployments.RollbackOf(tx.Snapshot(), d, run)
	// The label skep.rollback returns these shortly after the verdict, which must not say that they stay.
	_, companions := history.Companions(tx.Snapshot(), d.GetStack())
	for _, service := range companions {
		if at := slices.IndexFunc(kept, func(k *skepv1.KeptService) bool { return k.GetName() == model.NameOf(service) }); at >= 0 {
			back, kept = append(back, service), slices.Delete(kept, at, at+1)
		}
	}
	if d.Kept = kept; refusal != nil {
		for _, service := range back { // the refusal can name objects of other teams
			name := model.NameOf(service)
			d.Kept = append(d.Kept, &skepv1.KeptService{Name: name, Reason: "the swarm refuses it: see `skep rollback " + name + "`"})
		}
		return nil
	}
	return rollBackAll(ctx, tx, back, "the deployment of "+deployments.Title(d)+" failed")
}
