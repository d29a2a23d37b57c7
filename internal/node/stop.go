package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

// ErrStopTasks makes Run stop the containers as if StopTasks were set, if it is the cause of its context's end.
var ErrStopTasks = errors.New("the daemon and its tasks shall stop")

// stopsTasks reports whether the containers stop with the daemon.
func (c *Config) stopsTasks(ctx context.Context) bool {
	return c.StopTasks || errors.Is(context.Cause(ctx), ErrStopTasks)
}

// stopContainers stops every running container with its stop signal and grace period. Those with a restart policy are
// started again by the next daemon.
func stopContainers(ctx context.Context, cfg *Config) error {
	all, err := cfg.Engine.List(ctx)
	if err != nil {
		return err
	}
	running, longest := 0, model.DefaultStopGrace
	for _, c := range all {
		if c.State == nil || !c.State.Running || c.Config == nil {
			continue
		}
		running++
		if t := c.Config.StopTimeout; t != nil {
			longest = max(longest, time.Duration(*t)*time.Second)
		}
	}
	cfg.Log.Info("stopping the containers", slog.Int("containers", running), slog.Duration("longest_grace", longest))
	if cfg.Stopping != nil {
		cfg.Stopping(longest + stopMargin)
	}
	return cfg.Engine.Halt(ctx)
}

// stopMargin is the time allowed, beyond the grace period, for tearing down many containers and their networks.
const stopMargin = time.Minute
