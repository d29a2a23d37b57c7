package containerd

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/dataroot"
)

const (
	// spaceEvery is the interval at which free space is checked.
	spaceEvery = 10 * time.Second
	// pruneEvery is the interval at which images are pruned while space is short. Each time asks the leader.
	pruneEvery = 30 * time.Second
	// A measurement is repeated after measureEvery, or when the used space has changed by one part in measureChange. At most
	// one part in measureRest of the time is spent on measuring.
	measureEvery  = 10 * time.Minute
	measureChange = 20
	measureRest   = 20
	// adviseFor replaces measureEvery for a measurement that advises a command, since a service may need the images by then.
	adviseFor = time.Minute
)

// watchSpace keeps the reserve and prunes images until ctx ends. While space is low, it measures what uses the space.
func (e *Engine) watchSpace(ctx context.Context) error {
	var pruned time.Time
	timedOut := false
	for tick := time.Tick(spaceEvery); ; {
		dataroot.FillReserve(e.cfg.Root)
		starts, continues := checks.PruneMarks(e.cfg.Root)
		if isDue := starts || timedOut && continues; isDue && e.boot.cause() == nil && time.Since(pruned) >= pruneEvery {
			pruned = time.Now()
			prune, cancel := context.WithTimeout(ctx, pruneEvery)
			if err := e.autoPrune(prune); err != nil {
				e.log.LogAttrs(ctx, slog.LevelDebug, "images were not pruned", slog.Any("error", err))
			}
			timedOut = prune.Err() != nil
			cancel()
		}
		if low, used := checks.LowSpace(e.cfg.Root); !low {
			e.space.Store(nil)
		} else if last := e.space.Load(); last == nil || last.isOutdated(used) {
			next := e.measureSpace(ctx, used)
			next.first = last == nil
			e.space.Store(next)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// autoPrune frees space if the swarm has auto-prune on.
func (e *Engine) autoPrune(ctx context.Context) error {
	if isOn, err := e.images.AutoPrunes(ctx); !isOn {
		return err
	}
	err := e.images.AutoPrune(ctx, func() bool { _, continues := checks.PruneMarks(e.cfg.Root); return continues })
	return errors.Join(err, e.pruneBuildCacheIfLow(ctx))
}

// pruneBuildCacheIfLow is the last resort. The cache keeps the layers of removed images, and the builder leaves it a
// gigabyte on any disk.
func (e *Engine) pruneBuildCacheIfLow(ctx context.Context) error {
	low, used := checks.LowSpace(e.cfg.Root)
	if !low {
		return nil
	}
	layers, err := e.LayerUsage(ctx)
	if err != nil || layers.BuildCache <= used/smallUser {
		return err
	}
	if err := e.builder.Prune(ctx); err != nil {
		return err
	}
	e.log.LogAttrs(ctx, slog.LevelInfo, "removed the build cache, because space is low", slog.Int64("size_bytes", layers.BuildCache))
	return nil
}

func (u *spaceUsage) isOutdated(used int64) bool {
	age, changed := time.Since(u.measured), max(used-u.used, u.used-used) > u.used/measureChange
	adviceIsOld := u.removable > 0 && (u.used-used > u.removable/2 || age > adviseFor)
	return age > measureRest*u.took && (changed || u.first || adviceIsOld || age > measureEvery)
}
