package insight

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

// regressionInterval is the time between the checks of the stacks that were deployed recently.
const regressionInterval = 2 * time.Second

// MarkRegressions marks the deployments after which something begins to fail, for one term of leadership. It runs no
// timer unless a stack was deployed recently.
func (i *Server) MarkRegressions(ctx context.Context) error {
	cursor := i.state.Unscoped().Follow()
	watched := map[string]time.Time{} // until when, by stack
	var alarm <-chan time.Time
	for changed := slices.Collect(cursor.Snapshot().Below(model.DeploymentHistoryKind)); ; {
		for _, r := range changed {
			for _, d := range deployments.Histories().Decode(r).GetSummaries() {
				if until := deployments.WatchedUntil(d); until.After(i.now()) && until.After(watched[d.GetStack()]) {
					watched[d.GetStack()] = until
				}
			}
		}
		changed = nil
		if alarm == nil && len(watched) > 0 {
			alarm = time.After(regressionInterval)
		}
		select {
		case <-ctx.Done():
			return nil // the term ended
		case <-cursor.Changed():
			events, reset := cursor.Drain()
			changed = changedHistories(events)
			if reset {
				changed = slices.Collect(cursor.Snapshot().Below(model.DeploymentHistoryKind))
			}
		case <-alarm:
			alarm = nil
			maps.DeleteFunc(watched, func(_ string, until time.Time) bool { return !until.After(i.now()) })
			i.markRegressions(ctx, cursor.Snapshot(), slices.Collect(maps.Keys(watched)))
		}
	}
}

func changedHistories(events []model.Event) (list []*api.Resource) {
	for _, e := range events {
		if r, ok := e.New.(*api.Resource); ok && deployments.Histories().Concerns(e) {
			list = append(list, r)
		}
	}
	return list
}

func (i *Server) markRegressions(ctx context.Context, s *store.Snapshot, stacks []string) {
	in := health.Input{State: s, Observed: new(skepv1.Observations)}
	if i.Responses != nil {
		in.Observed.FailingRoutes = i.Responses.Failing()
	}
	for _, stack := range stacks {
		if !hasFailures(in, stack) {
			continue
		}
		for _, d := range deployments.Summaries(s, stack) {
			found := health.Regression(in, d, i.now())
			if !deployments.NoteRegression(d, found) {
				continue
			}
			_, _ = i.state.Unscoped().Update(ctx, func(tx *store.Tx) error { // the next check repeats a write that fails
				stored := deployments.SummaryOf(tx.Snapshot(), stack, d.GetId())
				if stored.GetState() != deployments.Deployed || !deployments.NoteRegression(stored, found) {
					return nil
				}
				return deployments.PutSummary(tx, rand.Reader, stored)
			})
		}
	}
}

// hasFailures reports whether a stack has a crashed task or a failing route. It saves the evaluation of the others.
func hasFailures(in health.Input, stack string) bool {
	for service := range in.State.ServicesOfStack(stack) {
		if slices.ContainsFunc(in.Observed.GetFailingRoutes(), func(f *skepv1.FailingRoute) bool { return f.GetServiceId() == service.GetId() }) {
			return true
		}
		for t := range in.State.TasksByService(service.GetId()) {
			if workload.Crashed(t) {
				return true
			}
		}
	}
	return false
}
