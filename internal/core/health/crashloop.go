package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// A slot is in a crash loop after loopCrashes crashes in a row, each within loopGap of the next.
	loopCrashes = 3
	loopGap     = 10 * time.Minute
	// The loop is over when a task has run for twice the longest of these gaps, and at least for loopRecovery.
	loopRecovery = 30 * time.Second
)

// crashLoop is a series of crashes in one slot.
type crashLoop struct {
	crashes []*api.Task // newest first
	end     string      // how the newest ended
}

// crashLoop returns the loop that a slot is in, or nil.
func (e *evaluation) crashLoop(v *api.Service, s *slot) *crashLoop {
	if s.state == completed || s.state == gaveUp || s.down != nil {
		return nil
	}
	var loop crashLoop
	var longest time.Duration
	for _, t := range slices.Backward(s.tasks) {
		if !ended(t) {
			continue
		}
		if !crashed(t) || !e.current(v, t) {
			break
		}
		if n := len(loop.crashes); n > 0 {
			gap := model.StatusTime(loop.crashes[n-1]).Sub(model.StatusTime(t))
			if gap > loopGap {
				break
			}
			if n < loopCrashes {
				longest = max(longest, gap)
			}
		}
		loop.crashes = append(loop.crashes, t)
	}
	if len(loop.crashes) < loopCrashes || s.state == serving && e.lasted(model.StatusTime(s.task), max(loopRecovery, 2*longest)) {
		return nil
	}
	loop.end = e.endOf(loop.crashes[0])
	return &loop
}

func (l *crashLoop) since() time.Time { return model.StatusTime(l.crashes[len(l.crashes)-1]) }

// String counts the crashes that the task history still has.
func (l *crashLoop) String() string {
	span := model.StatusTime(l.crashes[0]).Sub(l.since()).Round(time.Second)
	return fmt.Sprintf("crash loop, %d exits in %s: %s", len(l.crashes), span, l.end)
}
