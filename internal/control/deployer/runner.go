package deployer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/stackrollback"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/deployplan"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// batchDelay is the time between a change and the decision about it. It batches the changes of busy services, and the
// orchestrator's reaction to them.
const batchDelay = 10 * time.Millisecond

// runner runs one deployment.
type runner struct {
	Deployer
	job
	cursor *replica.Cursor
	// view has the memory, the refusal and the changed services for the next decision.
	view deployplan.View
	// failures counts the steps that have failed in a row.
	failures int
}

// run takes the steps of the deployment until it is over, or ctx ends.
func (r *runner) run(ctx context.Context) {
	defer r.Progress.Set(r.deploymentID, nil)
	for ctx.Err() == nil {
		r.drain()
		plan := deployplan.Decide(r.complete(ctx), time.Now())
		if plan.IsOver {
			return
		}
		r.Progress.Set(r.deploymentID, plan.Progress)
		err := r.apply(ctx, plan)
		switch {
		case err == nil && len(plan.Writes) == 0 && !plan.Wake.IsZero():
			r.sleep(ctx, plan.Wake)
		case err == nil, ctx.Err() != nil:
		case errors.Is(err, model.ErrSequence):
			_ = backoff.Sleep(ctx, batchDelay) // the loop checks ctx
		default:
			r.Log.Warn("a step of a deployment has failed, trying again", slog.String("stack", r.stack), slog.Any("error", err))
			_ = backoff.Sleep(ctx, retryDelay) // likewise
		}
	}
}

// drain notes the services that have changed, and reports whether any of them or the deployment's records have.
func (r *runner) drain() (hasNews bool) {
	events, reset := r.cursor.Drain()
	if r.view.Changed == nil {
		r.view.Changed = map[string]bool{}
	}
	s := r.cursor.Snapshot()
	for _, e := range events {
		var id string
		switch o := cmp.Or(e.New, e.Old).(type) {
		case *api.Service:
			id = o.GetId()
		case *api.Task:
			id = o.GetServiceId()
		case *api.Resource:
			id = rollout.ServiceOf(o)
			hasNews = hasNews || strings.EqualFold(deployments.StackOf(o), r.stack)
		}
		if strings.EqualFold(stackname.FromLabel(s.Service(id).GetSpec().GetAnnotations()), r.stack) {
			r.view.Changed[id], hasNews = true, true
		}
	}
	return hasNews || reset
}

// sleep waits until a time, or until the stack has changed.
func (r *runner) sleep(ctx context.Context, until time.Time) {
	alarm := time.NewTimer(time.Until(until))
	defer alarm.Stop()
	for !r.drain() {
		select {
		case <-ctx.Done():
			return
		case <-alarm.C:
			return
		case <-r.cursor.Changed():
		}
	}
	_ = backoff.Sleep(ctx, batchDelay) // the caller checks ctx
}

// complete returns the view with the newest state, and the current permissions of the deployment's user. Once those are
// lost, the rollouts are still judged.
func (r *runner) complete(ctx context.Context) deployplan.View {
	v, s := r.view, r.cursor.Snapshot()
	v.State, v.Visible, v.Stack, v.ID, v.Routed = s, s, r.stack, r.deploymentID, r.Routed
	run := deployments.Find(s, r.stack, r.deploymentID)
	if run == nil {
		return v
	}
	v.Stack = run.GetStack()
	if r.Observe != nil && run.GetEnded() != nil {
		v.Observed = r.Observe()
	}
	ctx = wire.WithPrincipal(ctx, run.GetPerson())
	v.AccessLost = scope.CheckStack(ctx, s, v.Stack)
	if v.AccessLost == nil {
		v.Visible, _ = scope.View(ctx, s) // the check has read the same permissions
		v.AccessLost = checkRole(s, run.GetPerson())
	}
	return v
}

// checkRole fails unless a user still has a role that may deploy.
func checkRole(s *store.Snapshot, person *skepv1.Person) error {
	access, err := users.AccessOf(s, person)
	if err != nil || access.Role.Includes(users.Operator) {
		return err
	}
	return model.Errorf(model.Denied, "permission denied: %s has the role %s, but a deployment needs the role %s: ask an admin",
		person.GetWho(), access.Role, users.Operator)
}

// apply takes the step of a plan. After an error, the next decision repeats it.
func (r *runner) apply(ctx context.Context, plan *deployplan.Plan) error {
	if plan.Stores() {
		refusal, err := r.commit(ctx, plan)
		if refusal != nil {
			r.view.Refusal = &deployplan.Refusal{Err: refusal}
			return nil //nolint:nilerr // the next decision handles it
		}
		if err != nil {
			return err
		}
	}
	var refusal *deployplan.Refusal
	for _, w := range plan.Writes {
		err := r.write(ctx, w)
		if err == nil {
			continue
		}
		r.failures++
		kind := model.KindOf(err)
		if mayPass := kind == model.Unavailable || kind == model.Internal || kind == model.Conflict; mayPass && r.failures < maxAttempts {
			return err
		}
		refusal = &deployplan.Refusal{Write: w, Err: err}
		break
	}
	r.view, r.failures = deployplan.View{Memory: plan.Memory, Refusal: refusal}, 0
	return nil
}

// commit stores a plan. refusal is set if the swarm does not admit its rollback.
func (r *runner) commit(ctx context.Context, plan *deployplan.Plan) (refusal, err error) {
	if err := r.writeLogs(ctx, plan); err != nil {
		return nil, err
	}
	_, err = r.State.Update(ctx, func(tx *store.Tx) error {
		if err := plan.Commit(tx, rand.Reader); err != nil || plan.Rollback == nil {
			return err
		}
		err := stackrollback.Apply(ctx, tx, r.stack, plan.Rollback, plan.RollbackCause)
		if !errors.Is(err, model.ErrSequence) {
			refusal = err
		}
		return err
	})
	return refusal, err
}

// write changes a service, and records the warnings. It returns model.ErrSequence if another write came first, such as
// one of the previous leader.
func (r *runner) write(ctx context.Context, w *deployplan.Write) error {
	warnings, failure := r.Services.WriteService(ctx, deployments.Find(r.cursor.Snapshot(), r.stack, r.deploymentID), w)
	if failure != nil {
		s, err := r.State.Read(ctx)
		if err == nil && w.IsStale(s) {
			return model.ErrSequence
		}
		return failure
	}
	if len(warnings) == 0 {
		return nil
	}
	_, _ = r.State.Update(ctx, func(tx *store.Tx) error { // the plan has shown most of them
		run, err := deployments.Running(tx.Snapshot(), r.deploymentID)
		if err != nil {
			return err
		}
		for _, text := range warnings {
			deployments.Warn(run, warning.Other, strings.TrimSpace(text))
		}
		return deployments.Put(tx, rand.Reader, run)
	})
	return nil
}

// writeLogs stores the log of a deployment that ends, and has no client to do so, such as one from the web UI.
func (r *runner) writeLogs(ctx context.Context, plan *deployplan.Plan) error {
	text, summaries := plan.Log(r.cursor.Snapshot())
	for _, summary := range summaries {
		if err := r.claimLog(ctx, summary.GetId(), nil); err != nil {
			return err
		}
		if _, logErr := r.Logs.Append(summary, 0, []byte(text)); logErr != nil {
			if err := r.claimLog(ctx, summary.GetId(), logErr); err != nil {
				return err
			}
		}
	}
	return nil
}

// claimLog notes in a summary that this manager has its log, or why it could not write that.
func (r *runner) claimLog(ctx context.Context, id string, logErr error) error {
	_, err := r.State.Update(ctx, func(tx *store.Tx) error {
		summary := deployments.SummaryOf(tx.Snapshot(), r.stack, id)
		if summary == nil {
			return nil
		}
		r.Logs.Claim(summary, logErr)
		return deployments.PutSummary(tx, rand.Reader, summary)
	})
	return err
}
