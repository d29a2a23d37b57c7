package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

const (
	// A slot is in a crash loop after loopCrashes crashes in a row, each within workload.FailureGap of the next.
	loopCrashes = 3
	// The loop is over when a task has run for twice the longest of these gaps, and at least for loopRecovery.
	loopRecovery = 30 * time.Second
)

// crashLoop is a series of crashes in one slot.
type crashLoop struct {
	crashes []*api.Task // those that the task history still has, newest first
	count   int         // of all crashes
	since   time.Time   // when the first of them happened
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
		if !workload.Crashed(t) || !e.current(v, t) {
			break
		}
		if n := len(loop.crashes); n > 0 {
			gap := model.StatusTime(loop.crashes[n-1]).Sub(model.StatusTime(t))
			if gap > workload.FailureGap {
				break
			}
			if n < loopCrashes {
				longest = max(longest, gap)
			}
		}
		loop.crashes = append(loop.crashes, t)
	}
	if len(loop.crashes) == 0 {
		return nil
	}
	loop.count, loop.since = len(loop.crashes), model.StatusTime(loop.crashes[len(loop.crashes)-1])
	if all := workload.FailuresThrough(loop.crashes[0]); all.Crashes > loop.count {
		loop.count, loop.since = all.Crashes, all.Since
	}
	if loop.count < loopCrashes || s.state == serving && e.lasted(model.StatusTime(s.task), max(loopRecovery, 2*longest)) {
		return nil
	}
	loop.end = e.endOf(loop.crashes[0])
	return &loop
}

func (l *crashLoop) String() string {
	span := model.StatusTime(l.crashes[0]).Sub(l.since).Round(time.Second)
	return fmt.Sprintf("crash loop, %d exits in %s: %s", l.count, span, l.end)
}
