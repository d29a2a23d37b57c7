package fake

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

func (e *Engine) startHealth(c *record) {
	c.health = nil
	check, ok := docker.HealthCheck(c.config.Healthcheck)
	if !ok {
		return
	}
	c.health = &container.Health{Status: container.Starting}
	e.probeLater(c, check)
}

func (e *Engine) stopHealth(c *record) {
	if c.probe != nil {
		c.probe.Stop()
	}
	if c.health != nil {
		c.health.Status = container.Unhealthy
	}
}

func (e *Engine) probeLater(c *record, check docker.Check) {
	epoch := c.epoch
	c.probe = time.AfterFunc(check.Delay(*c.health, time.Since(c.startedAt)), func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if c.epoch != epoch || !c.running() {
			return
		}
		e.judge(c, check, c.probeResult())
		e.probeLater(c, check)
	})
}

// probeResult returns what the script makes of a health check now.
func (c *record) probeResult() container.HealthcheckResult {
	now := time.Now()
	up := now.Sub(c.startedAt)
	result := container.HealthcheckResult{Start: now, End: now}
	if up < c.script.HealthyAfter || c.script.UnhealthyAfter >= 0 && up >= c.script.UnhealthyAfter {
		result.ExitCode, result.Output = 1, "scripted failure"
	}
	return result
}

func (e *Engine) judge(c *record, check docker.Check, result container.HealthcheckResult) {
	before := c.health.Status
	next := check.Judge(*c.health, result, result.End.Sub(c.startedAt))
	c.health = &next
	if next.Status != before {
		e.emit(c, events.ActionHealthStatus+events.Action(": "+next.Status))
	}
}

// CheckEarly implements runtime.EarlyChecker.
func (e *Engine) CheckEarly(_ context.Context, ref string) (bool, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(ref)
	if err != nil || !c.running() || c.health == nil || c.health.Status != container.Starting {
		return false, err
	}
	check, _ := docker.HealthCheck(c.config.Healthcheck)
	result := c.probeResult()
	if result.ExitCode == 0 {
		e.judge(c, check, result)
	}
	return result.ExitCode == 0, nil
}

func copyHealth(h *container.Health) *container.Health {
	if h == nil {
		return nil
	}
	out := *h
	return &out
}
