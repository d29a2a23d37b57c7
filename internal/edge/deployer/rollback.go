package deployer

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file rolls back a failed deployment before its verdict, which says whether that has worked.

// rollBack starts the rollbacks that the stack's git connection asks for, and waits for all automatic ones of a failed
// deployment. It returns the verdict that follows. A later leader can repeat it.
func (d Deployer) rollBack(ctx context.Context, p phase, v verdict) (verdict, error) {
	var refusal error
	var names []string
	start := func(tx *store.Tx, summary *skepv1.DeploymentSummary) error {
		if !v.outcome.IsFailureElsewhere && rollsBack(tx.Snapshot(), summary) {
			if err := stackrollback.Undo(ctx, tx, summary, v.run, refusal); err != nil {
				refusal = err
				return err
			}
		}
		names = history.RolledBackFrom(tx.Snapshot(), p.stack, deployments.Revisions(summary))
		summary.RolledBack = names
		return nil
	}
	err := d.change(ctx, p, start)
	if refusal != nil {
		err = d.change(ctx, p, start)
	}
	if err != nil || len(names) == 0 {
		return v, err
	}
	switch err := d.awaitRollbacks(ctx, v.run, names); deploy.StateOf(err) {
	case deployments.Deployed, deployments.Replaced:
		v.state = deployments.RolledBack
	default:
		v.reason += "\nthe rollback has not succeeded either: " + err.Error()
	}
	return v, ctx.Err()
}

// rollsBack reports whether a failed deployment is of a commit, and its connection rolls those back.
func rollsBack(s *store.Snapshot, d *skepv1.DeploymentSummary) bool {
	return d.GetCommit() != nil && gitsource.Records().Get(s, d.GetStack()).GetRollsBack() && deployments.IsNewest(s, d)
}

func (d Deployer) awaitRollbacks(ctx context.Context, run *skepv1.Deployment, names []string) error {
	docker, skep, err := d.clients(run)
	if err != nil {
		return err
	}
	var ids []string
	for _, name := range names {
		if id := d.State.View().IDByName(model.Services, name); id != "" {
			ids = append(ids, id)
		}
	}
	if d.hasLostAccess(run) {
		ctx = authz.WithPeer(ctx, "the leader")
	} else {
		ctx = authz.WithDeployment(ctx, run)
	}
	return deploy.WaitOnLeader(ctx, docker, skep, ids, run.GetOptions().GetTimeout().AsDuration())
}
