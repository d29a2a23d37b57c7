package containerd

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/dataroot"
)

const (
	// spaceEvery is the interval at which free space is checked.
	spaceEvery = 10 * time.Second
	// pruneEvery is the interval at which images are pruned while space is low. Each time asks the leader.
	pruneEvery = 30 * time.Second
	// A measurement is repeated after measureEvery, or when the used space has changed by one part in measureChange. At most
	// one part in measureRest of the time is spent on measuring.
	measureEvery  = 10 * time.Minute
	measureChange = 20
	measureRest   = 20
)

// watchSpace keeps the reserve until ctx ends. While space is low, it prunes images and measures what uses the space.
func (e *Engine) watchSpace(ctx context.Context) error {
	isLow := func() bool { low, _ := checks.LowSpace(e.cfg.Root); return low }
	var pruned time.Time
	for tick := time.Tick(spaceEvery); ; {
		dataroot.FillReserve(e.cfg.Root)
		if isLow() && e.boot.cause() == nil && time.Since(pruned) >= pruneEvery {
			pruned = time.Now()
			prune, cancel := context.WithTimeout(ctx, pruneEvery)
			if err := e.images.AutoPrune(prune, isLow); err != nil { // as in every node that is in no swarm
				e.log.LogAttrs(ctx, slog.LevelDebug, "images were not pruned", slog.Any("error", err))
			}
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

func (u *spaceUsage) isOutdated(used int64) bool {
	age, changed := time.Since(u.measured), max(used-u.used, u.used-used) > u.used/measureChange
	return age > measureRest*u.took && (changed || u.first || age > measureEvery)
}
