package containerd

import (
	"context"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/platform/backoff"
)

// wantsRestart reports whether the policy of a container that has ended restarts it.
func wantsRestart(s saved) bool {
	p := s.Host.RestartPolicy
	return !s.ManualStop && (p.IsAlways() || p.IsUnlessStopped() ||
		p.IsOnFailure() && s.ExitCode != 0 && (p.MaximumRetryCount == 0 || s.Restarts < p.MaximumRetryCount))
}

// restarts returns the restart backoff. The delay grows until the container has run for ten seconds.
func restarts() *backoff.Backoff {
	return backoff.New(backoff.Policy{First: 100 * time.Millisecond, Max: time.Minute, Good: 10 * time.Second})
}

// restartLater starts a container again after a delay. The caller holds Engine.mu.
func (e *Engine) restartLater(c *record) {
	if e.closed || e.halting {
		return
	}
	if c.retry == nil {
		c.retry = restarts()
	}
	c.Status = container.StateRestarting
	c.timer = time.AfterFunc(c.retry.Next(), func() {
		e.background(func(ctx context.Context) { e.restart(ctx, c) })
	})
}

// restartLogLevel returns the log level for a failed restart. Failures in the first seconds are expected: swarm
// networks appear shortly after the daemon starts.
func (e *Engine) restartLogLevel(c *record) slog.Level {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c.retry == nil || c.retry.Failures() < 6 {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

func (e *Engine) restart(ctx context.Context, c *record) {
	if e.boot.cause() != nil { // the boot resumes it, and a failure now would use up an attempt
		return
	}
	if err := c.acquire(ctx); err != nil {
		return
	}
	defer c.release()
	if e.view(c).Status != container.StateRestarting || e.isHalting() {
		return
	}
	err := e.change(c, func(s *saved) { s.Restarts++ })
	if err == nil {
		err = e.start(ctx, c, !e.view(c).ManualStop)
	}
	if err != nil && ctx.Err() == nil {
		e.log.LogAttrs(ctx, e.restartLogLevel(c), "container does not restart", slog.String("container_id", c.id), slog.Any("error", err))
		e.mu.Lock()
		defer e.mu.Unlock()
		if !c.ManualStop {
			e.restartLater(c)
		}
	}
}
