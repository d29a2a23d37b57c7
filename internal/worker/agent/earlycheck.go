package agent

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The pause between early health checks grows up to Docker's default start interval.
const (
	earlyPauseFirst  = 200 * time.Millisecond
	earlyPauseMax    = 5 * time.Second
	earlyPauseGrowth = 1.3
	// earlyPollMax bounds the interval for polling the sockets of a task that may take minutes to listen.
	earlyPollMax = 250 * time.Millisecond
)

// startEarlyChecks runs the health check of a starting task ahead of its schedule.
// ended receives a value once the checks are over.
func (m *managed) startEarlyChecks(ctx context.Context, task *api.Task, id string) (ended <-chan struct{}, stop func()) {
	engine, ok := m.w.cfg.Engine.(runtime.EarlyChecker)
	if !ok || m.w.cfg.Networks == nil {
		return nil, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{}, 1)
	var checks sync.WaitGroup
	checks.Go(func() {
		defer signal(done)
		if err := m.checkEarly(ctx, engine, task, id); err != nil && ctx.Err() == nil {
			m.log.Debug("early health checks ended", slog.Any("error", err))
		}
	})
	return done, func() {
		cancel()
		checks.Wait()
	}
}

// checkEarly runs the health check whenever the container listens on its TCP ports, until a regular check has seen it
// listening. It never runs it before: the temporary server of a database that initializes its data passes the usual
// checks, but accepts no connections from other tasks.
func (m *managed) checkEarly(ctx context.Context, engine runtime.EarlyChecker, task *api.Task, id string) error {
	polls := backoff.New(backoff.Policy{First: listenPollFirst, Max: earlyPollMax})
	pauses := backoff.New(backoff.Policy{First: earlyPauseFirst, Max: earlyPauseMax, Growth: earlyPauseGrowth})
	var since time.Time // when the container began to listen
	for {
		c, err := m.w.cfg.Engine.Inspect(ctx, id)
		if err != nil || !c.State.Running || c.State.Health == nil || c.State.Health.Status != container.Starting {
			return err
		}
		isRegular := func(r *container.HealthcheckResult) bool { return r.Start.After(since) } // early failures are not logged
		if !since.IsZero() && slices.ContainsFunc(c.State.Health.Log, isRegular) {
			return nil
		}
		sockets, err := m.w.cfg.Networks.Listening(id)
		if err != nil { // the container has exited or has no network of its own, or the kernel does not list sockets
			return err
		}
		expected, pause := lifecycle.Expected(task, exposed(c), m.w.routedPorts(task.GetId())...).TCP(), polls.Next()
		switch {
		case expected.None() && task.GetServiceAnnotations().GetLabels()[routes.Label] == "": // the ports of routes may arrive later
			return nil
		case !expected.None() && expected.Met(sockets):
			began := time.Now()
			if since.IsZero() {
				since = began
			}
			if passed, err := engine.CheckEarly(ctx, id); passed || err != nil {
				return err
			}
			pause = max(pauses.Next(), time.Since(began))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}
