package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
)

const (
	healthRounds   = 3
	healthChecks   = 200
	healthTasks    = 8
	healthInterval = 100 * time.Millisecond
)

// health measures the CPU time of 200 health checks.
func (b *bench) health(ctx context.Context) error {
	return b.sideBySide(ctx, func(engines []*engine) error {
		cost := map[string][]float64{}
		for round := range healthRounds {
			for _, e := range engines {
				took, err := e.checkHealth(ctx, fmt.Sprint("checked", round))
				if err != nil {
					return fmt.Errorf("%s: %w", e.name, err)
				}
				cost[e.name] = append(cost[e.name], took.Seconds())
			}
		}
		b.compare("everyday, CPU for health checks", ">= 2", "s", cost, lessIsBetter)
		return nil
	})
}

// checkHealth runs a service with a health check, and returns the CPU time that the engine's processes and their
// children take for healthChecks checks. Each check appends a byte to a file, which counts them without asking the engine.
func (e *engine) checkHealth(ctx context.Context, name string) (time.Duration, error) {
	counter := filepath.Join(e.volatile, name)
	if err := os.WriteFile(counter, nil, 0o600); err != nil {
		return 0, err
	}
	spec := service(name, healthTasks)
	c := spec.TaskTemplate.ContainerSpec
	c.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: counter, Target: "/checks"}}
	c.Healthcheck = &container.HealthConfig{Test: []string{"CMD-SHELL", "echo >>/checks"}, Interval: healthInterval}
	if err := e.runSpec(ctx, spec); err != nil {
		return 0, err
	}
	// after waits until that many checks have run.
	after := func(checks int64) (count int64, cpu map[string]time.Duration, err error) {
		if err := poll(ctx, time.Minute, func() error {
			info, err := os.Stat(counter)
			if err != nil {
				return err
			}
			count = info.Size()
			if count < checks {
				return fmt.Errorf("%d of %d checks have run", count, checks)
			}
			return nil
		}); err != nil {
			return 0, nil, err
		}
		cpu, err = e.cpu()
		return count, cpu, err
	}
	first, before, err := after(3 * healthTasks) // the starts are over
	if err != nil {
		return 0, err
	}
	last, now, err := after(first + healthChecks)
	if err != nil {
		return 0, err
	}
	return spent(before, now) * healthChecks / time.Duration(last-first), e.down(ctx, name)
}
