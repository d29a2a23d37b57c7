package containerd

import (
	"context"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

func initialHealth(cfg *container.Config) *container.Health {
	if _, ok := docker.HealthCheck(cfg.Healthcheck); !ok {
		return nil
	}
	return &container.Health{Status: container.Starting, Log: []*container.HealthcheckResult{}}
}

// watchHealth begins to check a running container that has a health check. A container
// found again goes on from the health it had.
func (e *Engine) watchHealth(c *record) {
	check, ok := docker.HealthCheck(e.view(c).Config.Healthcheck)
	if !ok {
		return
	}
	ctx, cancel := context.WithCancel(e.life)
	e.mu.Lock()
	if c.watching != nil {
		c.watching()
	}
	c.watching = cancel
	if c.Health == nil {
		c.Health = initialHealth(c.Config)
	}
	began := c.began
	e.mu.Unlock()
	e.background(func(context.Context) { e.checkHealth(ctx, c, check, began) })
}

func (e *Engine) stopHealth(c *record) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if c.watching != nil {
		c.watching()
		c.watching = nil
	}
}

// checkHealth probes until ctx is done. Periods are measured from started on the monotonic clock.
func (e *Engine) checkHealth(ctx context.Context, c *record, check docker.Check, started time.Time) {
	for excused := false; ; {
		h := e.view(c).Health
		if h == nil {
			return
		}
		t := time.NewTimer(check.Delay(*h, time.Since(started)))
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return
		}
		release := execTarget{e, c}.KeepThawed(ctx) // or a check with the period of a standby's rounds could always be skipped
		paused, freezes := e.view(c).Status == container.StatePaused, c.freezes.Load()
		if release(); paused {
			continue
		}
		c.checking.Lock()
		result := e.probe(ctx, c, check)
		c.checking.Unlock()
		if ctx.Err() != nil {
			return
		}
		// The pause may have caused a failure. Only one in a row is excused, or a slow check might never count.
		excused = !excused && result.ExitCode != 0 && c.freezes.Load() != freezes
		if excused {
			continue
		}
		e.applyProbeResult(ctx, c, check, result, time.Since(started))
	}
}

var _ runtime.EarlyChecker = (*Engine)(nil)

// CheckEarly implements runtime.EarlyChecker.
func (e *Engine) CheckEarly(ctx context.Context, ref string) (bool, error) {
	c, err := e.find(ref)
	if err != nil || !c.checking.TryLock() {
		return false, err
	}
	defer c.checking.Unlock()
	s := e.view(c)
	check, ok := docker.HealthCheck(s.Config.Healthcheck)
	if !ok || s.Status != container.StateRunning || s.Health == nil || s.Health.Status != container.Starting {
		return false, nil
	}
	result := e.probe(ctx, c, check)
	if result.ExitCode != 0 {
		return false, ctx.Err()
	}
	e.applyProbeResult(ctx, c, check, result, 0) // the uptime only matters for a failure
	return true, nil
}

func (e *Engine) applyProbeResult(
	ctx context.Context, c *record, check docker.Check, result container.HealthcheckResult, uptime time.Duration,
) {
	label := "success"
	if result.ExitCode != 0 {
		label = "failure"
	}
	e.metrics.health.WithLabelValues(label).Inc()
	e.mu.Lock()
	if c.Health == nil || !c.running() {
		e.mu.Unlock()
		return
	}
	before := c.Health.Status
	next := check.Judge(*c.Health, result, uptime)
	c.Health = &next
	s := c.saved
	e.mu.Unlock()
	if next.Status == before {
		return
	}
	if err := e.save(s); err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "health was not saved", slog.String("container_id", c.id), slog.Any("error", err))
	}
	e.emit(c, events.ActionHealthStatus+events.Action(": "+next.Status))
}

// probe runs a health check once.
func (e *Engine) probe(ctx context.Context, c *record, check docker.Check) container.HealthcheckResult {
	result := container.HealthcheckResult{Start: time.Now()}
	s := e.view(c)
	argv := check.Argv
	if check.Shell {
		shell := s.Config.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}
		argv = append(append([]string{}, shell...), check.Argv...)
	}
	code, output, err := e.execs.Probe(ctx, execTarget{e, c}, argv, check.Timeout)
	result.End, result.ExitCode, result.Output = time.Now(), code, output
	if err != nil {
		result.ExitCode = -1
		result.Output = err.Error()
	}
	return result
}
