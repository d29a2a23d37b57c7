// Package deployer runs the deployments of stacks on the leader. It calls core/release/deployplan whenever a stack or
// its tasks change, stores the result, and has services written as the user who has submitted them.
//
// It decides nothing itself. Its only state is the deployplan.Memory of each deployment, which a new leader does without.
package deployer

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/deployprogress"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/deployplan"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// retryDelay is the pause after an error that may pass, and maxAttempts the number at which a write has failed for good.
	retryDelay  = time.Second
	maxAttempts = 30
	// retention is how long results are kept, and the failed deployment of a stack without services is reported.
	retention = time.Hour
)

// Services writes services.
type Services interface {
	// WriteService makes a change as the user of a deployment, with that user's current permissions, and records it in the
	// audit log. It returns warnings for the user. Its errors have a model.Kind.
	WriteService(ctx context.Context, run *skepv1.Deployment, w *deployplan.Write) (warnings []string, err error)
}

// Deployer runs deployments. All fields but Logs, Progress, Observe and Routed are required.
type Deployer struct {
	State    replica.State
	Services Services
	Logs     *deploylogs.Store
	Progress *deployprogress.Board
	// Observe returns what the nodes report.
	Observe func() *skepv1.Observations
	// Routed reports whether the nodes route to a task, as in orch.View.
	Routed func(*api.Task) bool
	Log    *slog.Logger
}

// job is a deployment to run, or else an attempt of a client that has not submitted one yet.
type job struct {
	stack, deploymentID string
	summaryID, attempt  string
}

func jobsOf(s *store.Snapshot, stack string) (list []job) {
	for _, id := range deployplan.Due(s, stack) {
		list = append(list, job{stack: stack, deploymentID: id})
	}
	for _, d := range deployments.Summaries(s, stack) {
		if d.GetState() == deployments.Preparing {
			list = append(list, job{stack: stack, summaryID: d.GetId(), attempt: d.GetAttempt()})
		}
	}
	return list
}

// Run runs deployments until ctx ends, which it must when this manager stops leading.
func (d Deployer) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(func() { d.expire(ctx) })
	running := map[job]context.CancelFunc{}
	cursor := d.State.Follow()
	for changed := allStacks(cursor.Snapshot()); ; {
		for stack := range changed {
			due := jobsOf(cursor.Snapshot(), stack)
			for j, stop := range running {
				if j.stack == stack && !slices.Contains(due, j) {
					stop()
					delete(running, j)
				}
			}
			for _, j := range due {
				if running[j] == nil {
					work, stop := context.WithCancel(ctx)
					running[j] = stop
					group.Go(func() { d.do(work, j) })
				}
			}
		}
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return nil // the term has ended
		}
		changed = stacksOf(events)
		if reset {
			changed = allStacks(cursor.Snapshot())
		}
	}
}

// allStacks returns the stacks that have a deployment or a summary.
func allStacks(s *store.Snapshot) map[string]bool {
	var events []model.Event
	for _, kind := range []string{model.DeploymentKind, model.DeploymentHistoryKind} {
		for r := range s.Below(kind) {
			events = append(events, model.Event{New: r})
		}
	}
	return stacksOf(events)
}

// stacksOf returns the stacks whose deployments or summaries some events change. Their names ignore case.
func stacksOf(events []model.Event) map[string]bool {
	stacks := map[string]bool{}
	for _, e := range events {
		r, _ := cmp.Or(e.New, e.Old).(*api.Resource)
		if stack := deployments.StackOf(r); stack != "" {
			stacks[strings.ToLower(stack)] = true
		}
	}
	return stacks
}

func (d Deployer) do(ctx context.Context, j job) {
	if j.summaryID != "" {
		d.awaitClient(ctx, j)
		return
	}
	r := &runner{Deployer: d, job: j, cursor: d.State.Follow()}
	r.run(ctx)
}

// expire removes what is older than retention, until ctx ends.
func (d Deployer) expire(ctx context.Context) {
	for backoff.Sleep(ctx, retention/6) == nil {
		if len(deployments.Expired(d.State.View(), time.Now(), retention)) == 0 {
			continue
		}
		if _, err := d.State.Update(ctx, func(tx *store.Tx) error { return deployments.Expire(tx, retention) }); err != nil && ctx.Err() == nil {
			d.Log.Warn("cannot remove old deployments, trying again later", slog.Any("error", err))
		}
	}
}
