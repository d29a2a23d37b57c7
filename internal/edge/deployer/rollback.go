package deployer

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/rollback"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// This file rolls back a failed deployment before its verdict, which says whether that has worked.

// companionsLimit bounds the wait for the label skep.rollback=stack, which every change of the stack postpones.
const companionsLimit = time.Minute

// rollBack starts the rollbacks that the stack's git connection asks for, and waits for all automatic ones of a failed
// deployment. It returns the verdict that follows. A later leader can repeat it.
func (d Deployer) rollBack(ctx context.Context, p phase, v verdict) (verdict, error) {
	var refusal error
	var names []string
	var touched []*api.Service
	observe := func(tx *store.Tx, summary *skepv1.DeploymentSummary) error { //nolint:unparam // an argument of change
		names = history.RolledBackFrom(tx.Snapshot(), p.stack, deployments.Revisions(summary))
		summary.RolledBack, touched = names, rollback.Touched(tx.Snapshot(), summary, v.run)
		return nil
	}
	start := func(tx *store.Tx, summary *skepv1.DeploymentSummary) error {
		if !v.outcome.IsFailureElsewhere && rollsBack(tx.Snapshot(), summary) {
			if err := stackrollback.Undo(ctx, tx, summary, v.run, refusal); err != nil {
				refusal = err
				return err
			}
		}
		return observe(tx, summary)
	}
	err := d.change(ctx, p, start)
	if refusal != nil {
		err = d.change(ctx, p, start)
	}
	if err == nil && d.awaitCompanions(ctx, p.stack) {
		err = d.change(ctx, p, start)
	}
	if err != nil || len(names) == 0 {
		return v, err
	}
	var failures iter.Seq2[string, error]
	for known := 0; len(names) > known; { // another service may fail and roll itself back meanwhile
		known, failures = len(names), d.awaitRecovery(ctx, v.run, touched)
		if err := d.change(ctx, p, observe); err != nil {
			return v, err
		}
	}
	v.state = deployments.RolledBack
	for name, err := range failures {
		v.state, v.down = deployments.Failed, append(v.down, name)
		if slices.Contains(names, name) {
			v.reason += "\nthe rollback has not succeeded either: " + err.Error()
		} else if !strings.Contains(v.reason, "service "+name) {
			v.reason += "\n" + err.Error()
		}
	}
	return v, ctx.Err()
}

// awaitCompanions waits for the rollbacks that the label skep.rollback=stack is about to start, and reports whether
// there were any.
func (d Deployer) awaitCompanions(ctx context.Context, stack string) (hasWaited bool) {
	ctx, cancel := context.WithTimeout(ctx, companionsLimit)
	defer cancel()
	for at := d.State.Follow(); ctx.Err() == nil; hasWaited = true {
		if _, others := history.Companions(at.Snapshot(), stack); len(others) == 0 {
			break
		}
		_, _, _ = at.Next(ctx) // the loop checks ctx
	}
	return hasWaited
}

// rollsBack reports whether a failed deployment is of a commit, and its connection rolls those back.
func rollsBack(s *store.Snapshot, d *skepv1.DeploymentSummary) bool {
	return d.GetCommit() != nil && gitsource.Records().Get(s, d.GetStack()).GetRollsBack() && deployments.IsNewest(s, d)
}

// awaitRecovery waits until each service runs or has failed, and yields the names and errors of the latter. One that
// was not rolled back may have failed too, or be about to.
func (d Deployer) awaitRecovery(ctx context.Context, run *skepv1.Deployment, services []*api.Service) iter.Seq2[string, error] {
	if d.hasLostAccess(run) {
		ctx = authz.WithPeer(ctx, "the leader")
	} else {
		ctx = authz.WithDeployment(ctx, run)
	}
	errs := make([]error, len(services))
	parallel.ForEach(len(services), services, func(i int, service *api.Service) {
		_, skep, err := d.clients(run)
		if errs[i] = err; err == nil {
			errs[i] = deploy.WaitOnLeader(ctx, skep, []string{service.GetId()}, run.GetOptions().GetTimeout().AsDuration())
		}
	})
	return func(yield func(string, error) bool) {
		for i, err := range errs {
			if err != nil && deploy.StateOf(err) != deployments.Replaced && !yield(model.NameOf(services[i]), err) {
				return
			}
		}
	}
}
